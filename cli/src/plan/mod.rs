//! `orca plan` and `orca apply`: previews the changes that a Compose file would make, then applies exactly those
//! changes or none.

mod file;
pub mod ignored;
mod images;
mod show;

use std::path::PathBuf;

use api::control::plan_request::Change;
use api::control::{ApplyPlanRequest, ApplyStackRequest, GetClusterRequest, PlanReply, PlanRequest};
use api::types::Node;
use model::Service;

use crate::client::{Client, Host};
use crate::compose::{self, ProjectArgs};
use crate::error::{Error, Result};
use crate::output::manner::{self, Style};
use crate::output::{format, progress};
use crate::registry::ResolveImage;
use crate::{service, stack};

pub use show::changes;

/// Exit code of `orca plan` when the plan contains changes.
const CHANGES: u8 = 2;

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

/// The changes that deploying a stack or project would make.
pub struct Planned {
    /// The name of the stack or project.
    pub name: String,
    /// The result of the managers' dry run.
    pub reply: PlanReply,
    /// The cluster's nodes, used to show hostnames.
    pub nodes: Vec<Node>,
}

impl Planned {
    /// Requests a plan from the managers. With `save`, the response includes an encrypted copy for `orca apply`.
    pub async fn ask(client: &mut Client, request: ApplyStackRequest, save: bool) -> Result<Self> {
        let name = request.stack.as_ref().map(|stack| stack.name.clone()).unwrap_or_default();
        ignored::warn_of_stack(client, &request).await?;
        let request = PlanRequest { change: Some(Change::ApplyStack(request)), save };
        let reply = client.control.plan(request).await?.into_inner();
        let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
        Ok(Self { name, reply, nodes })
    }

    /// Prints a one-line summary of the pending changes for each service.
    pub fn tell(&self) -> Result<()> {
        for service in &self.reply.services {
            match manner::style() {
                Style::Json => progress::tell("Service", &service.name, &show::changes(self, service), false),
                _ => format::write(&show::sentence(self, service))?,
            }
        }
        Ok(())
    }

    /// Returns the hostname of a node, or its ID if the hostname is unknown.
    fn node<'a>(&'a self, id: &'a str) -> &'a str {
        let node = self.nodes.iter().find(|node| node.id == id);
        let name = node.and_then(|node| node.description.as_ref()).map(|description| description.hostname.as_str());
        name.filter(|name| !name.is_empty()).unwrap_or(id)
    }
}

/// Prints the changes that a deployment would make. Exits with code 2 if there are any.
pub async fn plan(host: &Host, args: PlanArgs) -> Result<()> {
    compose::assume_yes(args.yes);
    args.project.choose_manner()?;
    let host = args.project.host(host);
    let mut client = Client::connect_or_start(&host).await?;
    let saves = args.output.is_some();
    let (request, before) = match &args.stack {
        Some(name) => {
            let when = args.resolve_image.unwrap_or_default();
            (stack::declare(&mut client, &args.project.named(name), name, args.prune, when).await?, Vec::new())
        }
        None => compose::draft(&mut client, &args.project).await?,
    };
    if let (true, Some(step)) = (saves, before.first()) {
        return Err(Error::Unsupported {
            what: format!("saving a plan that needs a preparatory step ({})", step.words()),
            instead:
                "run `orca compose pull` or `orca compose build` first; changes to volumes need `orca up`, which asks for confirmation"
                    .into(),
        });
    }
    let planned = Planned::ask(&mut client, request, saves).await?;
    let images = images::missing(&client, &planned).await?;
    if let Some(path) = &args.output {
        // The images of a stack are already pinned to digests.
        let meant = if args.stack.is_none() { images::meant(&client, &planned).await? } else { images::Meant::new() };
        file::write(path, &planned, &images, &meant)?;
    }
    format::write(&match args.format.as_str() {
        "json" => format!("{}\n", show::json(&planned, &images, &before)),
        _ => show::text(&planned, &images, &before),
    })?;
    match planned.reply.services.is_empty() && show::objects(&planned.reply).next().is_none() && before.is_empty() {
        true => Ok(()),
        false => Err(Error::Exit(CHANGES)),
    }
}

/// Applies a saved plan and waits for the services to converge.
pub async fn apply(host: &Host, args: ApplyArgs) -> Result<()> {
    let saved = file::read(&args.file)?;
    let mut client = Client::connect(host).await?;
    images::check(&client, &saved.meant).await?;
    let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
    let reply = client.control.apply_plan(ApplyPlanRequest { saved: saved.sealed }).await;
    let reply = reply.map_err(service::change_failed)?.into_inner();
    let planned = Planned {
        name: reply.stack.clone(),
        reply: PlanReply { services: reply.services, ..PlanReply::default() },
        nodes,
    };
    planned.tell()?;
    let is_declared = |service: &Service| reply.declared.contains(&service.spec.name);
    let aim = service::Aim::Change;
    service::wait_of_stack(&mut client, &reply.stack, is_declared, reply.version, aim, &args.wait).await
}
