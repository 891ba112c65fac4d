//! `orca plan`: previews the changes that a Compose file would make, and saves them for `orca apply`.

mod apply;
mod file;
mod images;
mod render;

use std::path::{Path, PathBuf};

use api::control::{PlanAction, PlanKind, PlanStep};
use compose::create::PreparedRequest;
use compose::withheld::Purpose;
use compose::{DryRunStep, Plan, dry_run};

use crate::client::{Client, DaemonTarget};
use crate::commands::compose::{ProjectArgs, assume_yes, prepare_request};
use crate::commands::stack;
use crate::error::{Error, Result};
use crate::output::{format, reporter};
use crate::registry::ResolveImage;

pub use apply::{ApplyArgs, apply};

/// Exit code of `orca plan` when the plan contains changes.
pub const EXIT_CHANGES: u8 = 2;

/// Arguments of `orca plan`.
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    project: ProjectArgs,
    /// Plan a `stack deploy` of the stack with this name, instead of an `up` of the project on this node
    #[arg(long, value_name = "NAME", conflicts_with = "project_name")]
    stack: Option<String>,
    /// Build the stack's images on the cluster, without moving their tags
    #[arg(long, requires = "stack", conflicts_with = "dry_run")]
    build: bool,
    /// Prune services that are no longer in the Compose file
    #[arg(long, requires = "stack")]
    prune: bool,
    /// Query the registry to resolve the stack's image digests: always, changed, never
    #[arg(long, value_enum, value_name = "WHEN", hide_possible_values = true, requires = "stack")]
    resolve_image: Option<ResolveImage>,
    /// Store your registry credentials with the services, so that their nodes can pull the images
    #[arg(long, requires = "stack")]
    with_registry_auth: bool,
    /// Save the plan to a file, for `orca apply`
    #[arg(short, long, value_name = "FILE", conflicts_with = "dry_run")]
    output: Option<PathBuf>,
    /// Output format: text or json
    #[arg(long, default_value = "text", value_parser = ["text", "json"], hide_possible_values = true)]
    format: String,
    /// Use remote Compose files without asking for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Prints the changes that a deployment would make. Exits with code 2 if there are any.
pub async fn plan(host: &DaemonTarget, args: PlanArgs) -> Result<()> {
    assume_yes(args.yes);
    args.project.configure()?;
    let host = DaemonTarget { for_projects: args.stack.is_none(), ..args.project.host(host) };
    let mut client = Client::connect_or_start(&host).await?;
    let saves = args.output.is_some();
    let baseline = match &args.stack {
        Some(name) if args.build && saves => Some(client::releases::Baseline::read(&client, name).await?),
        _ => None,
    };

    let (PreparedRequest { request, before: pre_steps, networks, .. }, project) = match &args.stack {
        Some(name) => {
            let resolve = args.resolve_image.unwrap_or_default();
            let options = stack::ImageOptions { build: args.build, quiet: false, resolve };
            let mut loaded = args.project.with_name(name).as_stack().load(&[])?;
            let purpose = if saves { Purpose::Apply } else { Purpose::Preview };
            let (request, _) = stack::build_request(
                &mut client,
                &mut loaded,
                name,
                args.prune,
                options,
                args.with_registry_auth,
                purpose,
            )
            .await?;
            (
                PreparedRequest { before: Vec::new(), implicit: Vec::new(), networks: Vec::new(), request },
                loaded.project,
            )
        }
        None => prepare_request(&mut client, &args.project.for_daemon(&host)).await?,
    };

    if let (true, Some(step)) = (saves, pre_steps.first()) {
        return Err(Error::Unsupported {
            what: format!("saving a plan that needs a preparatory step ({})", step.summary()),
            instead:
                "run `orca compose pull` or `orca compose build` first; changes to existing volumes and networks need `orca up`"
                    .into(),
        });
    }

    let planned = dry_run::plan(&reporter::session(&client), request, saves).await;
    let mut planned = planned.map_err(|error| compose::routes::locate_rejection(&project, error))?;
    if let Some(baseline) = baseline {
        baseline.check(&client).await?;
    }

    let kind = PlanKind::Network.into();
    let action = PlanAction::Created.into();
    planned.reply.steps.splice(..0, networks.iter().map(|spec| PlanStep { kind, name: spec.name.clone(), action }));

    let images = images::missing(&client, &planned).await?;
    if let Some(path) = &args.output {
        // Record image IDs only for a Compose project. The images of a stack are already pinned to digests.
        let image_ids = if args.stack.is_none() {
            images::resolve(&client, &planned).await?
        } else {
            images::ResolvedImages::new()
        };
        file::write(path, &planned, &images, &image_ids, &networks, host.for_projects)?;
    }

    print(&planned, &images, &pre_steps, &args.format)
}

/// Prints the plan of a stack, and saves it to `output`. Exits with code 2 if it has changes.
pub async fn show_for_stack(client: &Client, planned: &Plan, output: Option<&Path>, style: &str) -> Result<()> {
    let images = images::missing(client, planned).await?;
    if let Some(path) = output {
        file::write(path, planned, &images, &images::ResolvedImages::new(), &[], false)?;
    }
    print(planned, &images, &[], style)
}

fn print(planned: &Plan, images: &[images::MissingImage], pre_steps: &[DryRunStep], style: &str) -> Result<()> {
    format::write(&match style {
        "json" => format!("{}\n", render::json(planned, images, pre_steps)),
        _ => render::text(planned, images, pre_steps),
    })?;
    match planned.reply.services.is_empty()
        && render::object_changes(&planned.reply).next().is_none()
        && pre_steps.is_empty()
    {
        true => Ok(()),
        false => Err(Error::Exit(EXIT_CHANGES)),
    }
}
