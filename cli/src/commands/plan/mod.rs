//! `orca plan` and `orca apply`: previews the changes that a Compose file would make, then applies exactly those
//! changes or none.

mod file;
mod images;
mod render;

use std::path::PathBuf;

use api::control::{ApplyPlanRequest, GetClusterRequest, PlanResponse};
use compose::{Plan, dry_run};
use model::Service;

use crate::client::{Client, DaemonTarget};
use crate::commands::compose::{ProjectArgs, assume_yes, prepare_request};
use crate::commands::{service, stack};
use crate::error::{Error, Result};
use crate::output::{format, plan_summary, reporter};
use crate::registry::ResolveImage;

/// Exit code of `orca plan` when the plan contains changes.
const EXIT_CHANGES: u8 = 2;

/// Arguments of `orca plan`.
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    project: ProjectArgs,
    /// Plan a `stack deploy` of the stack with this name, instead of an `up` of the project on this node
    #[arg(long, value_name = "NAME", conflicts_with = "project_name")]
    stack: Option<String>,
    /// Prune services that are no longer in the Compose file
    #[arg(long, requires = "stack")]
    prune: bool,
    /// Query the registry to resolve the stack's image digests: always, changed, never
    #[arg(long, value_enum, value_name = "WHEN", hide_possible_values = true, requires = "stack")]
    resolve_image: Option<ResolveImage>,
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

/// Arguments of `orca apply`.
#[derive(Debug, clap::Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub wait: service::WaitFlags,
    /// Plan file written by `orca plan -o FILE`
    file: PathBuf,
}

/// Prints the changes that a deployment would make. Exits with code 2 if there are any.
pub async fn plan(host: &DaemonTarget, args: PlanArgs) -> Result<()> {
    assume_yes(args.yes);
    args.project.configure_output()?;
    let host = args.project.host(host);
    let mut client = Client::connect_or_start(&host).await?;
    let saves = args.output.is_some();
    let (request, pre_steps) = match &args.stack {
        Some(name) => {
            let when = args.resolve_image.unwrap_or_default();
            (
                stack::build_request(&mut client, &args.project.with_name(name), name, args.prune, when).await?,
                Vec::new(),
            )
        }
        None => prepare_request(&mut client, &args.project).await?,
    };
    if let (true, Some(step)) = (saves, pre_steps.first()) {
        return Err(Error::Unsupported {
            what: format!("saving a plan that needs a preparatory step ({})", step.summary()),
            instead:
                "run `orca compose pull` or `orca compose build` first; changes to volumes need `orca up`, which asks for confirmation"
                    .into(),
        });
    }
    let planned = dry_run::plan(&reporter::session(&client), request, saves).await?;
    let images = images::missing(&client, &planned).await?;
    if let Some(path) = &args.output {
        // Record image IDs only for a Compose project. The images of a stack are already pinned to digests.
        let image_ids = if args.stack.is_none() {
            images::resolve(&client, &planned).await?
        } else {
            images::ResolvedImages::new()
        };
        file::write(path, &planned, &images, &image_ids)?;
    }
    format::write(&match args.format.as_str() {
        "json" => format!("{}\n", render::json(&planned, &images, &pre_steps)),
        _ => render::text(&planned, &images, &pre_steps),
    })?;
    match planned.reply.services.is_empty()
        && render::object_changes(&planned.reply).next().is_none()
        && pre_steps.is_empty()
    {
        true => Ok(()),
        false => Err(Error::Exit(EXIT_CHANGES)),
    }
}

/// Applies a saved plan and waits for the services to converge.
pub async fn apply(host: &DaemonTarget, args: ApplyArgs) -> Result<()> {
    let saved = file::read(&args.file)?;
    let mut client = Client::connect(host).await?;
    images::check_unchanged(&client, &saved.image_ids).await?;
    let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
    let reply = client.control.apply_plan(ApplyPlanRequest { saved: saved.encrypted }).await;
    let reply = reply.map_err(service::change_failed)?.into_inner();
    let plan = Plan {
        name: reply.stack.clone(),
        reply: PlanResponse { services: reply.services, ..PlanResponse::default() },
        nodes,
    };
    plan_summary::print(&plan)?;
    let is_declared = |service: &Service| reply.declared.contains(&service.spec.name);
    let operation = service::Operation::Update;
    service::wait_for_stack(&mut client, &reply.stack, is_declared, reply.version, operation, &args.wait).await
}
