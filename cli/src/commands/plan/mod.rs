//! `orca plan`: previews the changes that a Compose file would make, and saves them for `orca apply`.

mod apply;
mod file;
mod images;
mod render;

use std::path::{Path, PathBuf};
use std::time::Duration;

use api::control::{ListServicesRequest, PlanAction, PlanKind, PlanStep};
use client::volume_sources::CheckedVolumes;
use compose::create::PreparedRequest;
use compose::project::LoadedProject;
use compose::withheld::Purpose;
use compose::{DryRunStep, Plan, dry_run};

use crate::client::{Client, DaemonTarget, services};
use crate::commands::compose::{ProjectArgs, assume_yes};
use crate::commands::stack;
use crate::error::{Error, Result};
use crate::output::{format, reporter};
use crate::registry::ResolveImage;

pub use apply::{ApplyArgs, apply};

/// Exit code of `orca plan` when the plan contains changes.
pub const EXIT_CHANGES: u8 = 2;

/// How long to wait for the list of the swarm's services. Projects must also work without a leader.
const SWARM_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `orca plan`.
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    pub project: ProjectArgs,
    /// Plan a `stack deploy` of the stack with this name, instead of an `up` of the project on this node
    #[arg(long, value_name = "NAME", conflicts_with = "project_name")]
    stack: Option<String>,
    /// Build the stack's images on the cluster, without moving their tags
    #[arg(long, conflicts_with = "dry_run")]
    build: bool,
    /// Use the images of another stack's last successful release, or of the given one
    #[arg(long, value_name = "STACK[:RELEASE]", requires = "stack", conflicts_with_all = ["build", "dry_run"])]
    images_from: Option<stack::ReleaseName>,
    /// Remove the services that the Compose file no longer has
    #[arg(long)]
    prune: bool,
    /// Query the registry to resolve the stack's image digests: always, changed, never
    #[arg(long, value_enum, value_name = "WHEN", hide_possible_values = true)]
    resolve_image: Option<ResolveImage>,
    /// Store your registry credentials with the services, so that their nodes can pull the images
    #[arg(long)]
    with_registry_auth: bool,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Proceed even if a service would start without the data that it has written
    #[arg(long)]
    allow_storage_change: bool,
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

impl PlanArgs {
    /// Loads the project. Also returns the name of the stack, if it is planned as one.
    fn load(&self, host: &DaemonTarget) -> Result<(LoadedProject, Option<String>)> {
        if let Some(name) = &self.stack {
            return Ok((self.project.with_name(name).load_stack(host)?, Some(name.clone())));
        }

        let mut loaded = self.project.for_daemon(host).load(&[])?;
        if loaded.project.is_stack_only() {
            // `stack deploy` does not use these.
            loaded.proxies.clear();
            loaded.project.needs_owned_images = true;

            let name = loaded.name().to_owned();
            return Ok((loaded, Some(name)));
        }

        if self.build || self.prune || self.with_registry_auth || self.resolve_image.is_some() {
            return Err(Error::Usage(
                "--build, --prune, --resolve-image and --with-registry-auth need --stack NAME".into(),
            ));
        }
        Ok((loaded, None))
    }
}

/// Prints the changes that a deployment would make. Exits with code 2 if there are any.
pub async fn plan(host: &DaemonTarget, args: PlanArgs) -> Result<()> {
    assume_yes(args.yes);
    let (mut loaded, stack_name) = args.load(host)?;
    let host = DaemonTarget { for_projects: stack_name.is_none(), ..args.project.host(host) };
    let mut client = Client::connect_or_start(&host).await?;
    let saves = args.output.is_some();
    let baseline = match &stack_name {
        Some(name) if args.build && saves => Some(client::releases::Baseline::read(&client, name).await?),
        _ => None,
    };

    let resolve = args.resolve_image.unwrap_or_default();
    let PreparedRequest { mut request, before: pre_steps, networks, .. } = match &stack_name {
        Some(name) => {
            let promotion = match &args.images_from {
                Some(release) => Some(release.promote(&client, &mut loaded).await?),
                None => None,
            };
            let options =
                stack::ImageOptions { build: args.build, resolve, promotion: promotion.as_ref(), ..Default::default() };
            let purpose = if saves { Purpose::Apply } else { Purpose::Preview };
            let (request, _) =
                stack::build_request(&mut client, &loaded, name, args.prune, options, args.with_registry_auth, purpose)
                    .await?;
            PreparedRequest { before: Vec::new(), implicit: Vec::new(), networks: Vec::new(), request }
        }
        None => {
            check_stack_is_not_meant(&mut client, loaded.name()).await?;
            compose::up::prepare(&reporter::session(&client), &loaded).await?
        }
    };

    if let (true, Some(step)) = (saves, pre_steps.first()) {
        return Err(Error::Unsupported {
            what: format!("saving a plan that needs a preparatory step ({})", step.summary()),
            instead:
                "run `orca compose pull` or `orca compose build` first; changes to existing volumes and networks need `orca up`"
                    .into(),
        });
    }

    request.allow_public = args.allow_public;
    request.allow_storage_change = args.allow_storage_change;
    let volumes = if saves { CheckedVolumes::record(&client, &request).await? } else { CheckedVolumes::default() };
    let planned = dry_run::plan(&reporter::session(&client), request, saves).await;
    let mut planned = planned.map_err(|error| compose::routes::locate_rejection(&loaded.project, error))?;
    if let Some(baseline) = baseline {
        baseline.check(&client).await?;
    }

    let kind = PlanKind::Network.into();
    let action = PlanAction::Created.into();
    planned.reply.steps.splice(..0, networks.iter().map(|spec| PlanStep { kind, name: spec.name.clone(), action }));

    let images = images::missing(&client, &planned, resolve).await?;
    if let Some(path) = &args.output {
        // Record image IDs only for a Compose project. The images of a stack are already pinned to digests.
        let image_ids = if stack_name.is_none() {
            images::resolve(&client, &planned).await?
        } else {
            images::ResolvedImages::new()
        };
        file::write(path, &planned, &images, &image_ids, &networks, &volumes, host.for_projects)?;
    }

    print(&planned, &images, &pre_steps, &args.format)
}

/// Fails if a stack has the project's name, unless this node also runs such a project.
async fn check_stack_is_not_meant(client: &mut Client, name: &str) -> Result<()> {
    let mut found = services::list_all(client, Some(name.into())).await?;
    if found.is_empty() {
        let mut swarm = client.for_swarm().control;
        let listed = swarm.services(ListServicesRequest { stack: Some(name.into()), ..Default::default() });
        found = tokio::time::timeout(SWARM_TIMEOUT, listed).await.ok().and_then(|it| it.ok()).unwrap_or_default();
    }

    if found.iter().all(|service| service.spec.belongs_to_node()) {
        return Ok(());
    }
    Err(Error::Precondition(format!(
        "{name} is a deployed stack: to preview its next deployment, add `--stack {name}`. To preview a separate \
         project on this node, choose another name with -p"
    )))
}

/// Prints the plan of a stack, and saves it to `output`. Exits with code 2 if it has changes.
pub async fn show_for_stack(
    client: &Client,
    planned: &Plan,
    volumes: &CheckedVolumes,
    resolve: ResolveImage,
    output: Option<&Path>,
    style: &str,
) -> Result<()> {
    let images = images::missing(client, planned, resolve).await?;
    if let Some(path) = output {
        file::write(path, planned, &images, &images::ResolvedImages::new(), &[], volumes, false)?;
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
