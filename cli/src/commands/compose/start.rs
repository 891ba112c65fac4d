//! `orca compose start`.

use clap::Args;
use compose::foreign::{Action, ForeignReplicas};
use compose::lifecycle::{Lifecycle, with_wait_timeout};

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::reporter;

/// Arguments of `orca compose start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// Return only when the services are running and healthy
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait, in seconds
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Services to start (default: all)
    services: Vec<String>,
}

/// Starts stopped or exited services, along with their dependencies.
pub async fn start(host: &DaemonTarget, project: &ProjectArgs, args: StartArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let session = reporter::session(&*Client::connect(host).await?);
    let (view, containers) = session.state_with_containers(&target.name).await?;
    let graph = target.selection().graph(&view);
    let needed = graph.clone().with_dependencies(&target.named);
    let lifecycle = Lifecycle::new(&session, &target.name);
    let foreign = ForeignReplicas::select(&containers, |key| target.selection().selects(key) || needed.contains(key));
    foreign.apply(lifecycle, Action::Start, host.dry_run).await?;

    let is_empty =
        view.tasks.is_empty() && !view.services.iter().any(|it| it.is_scheduled() || it.spec.autoscale.is_some());
    if is_empty && !foreign.0.is_empty() {
        return Ok(());
    }

    if is_empty {
        let reason = match (&target.file, needed.keys(&[]).first()) {
            (Some(_), Some(service)) => format!("service {service:?} has no container to start"),
            _ => format!("no container found for project {:?}", target.name),
        };
        return Err(Error::Precondition(format!("{reason}; create the containers with `orca up`")));
    }

    target.require_named(&graph)?;
    let needed = foreign.remove_from(needed, &view);
    if host.dry_run {
        return Ok(lifecycle.dry_run_start(&view, &needed).await?);
    }
    Ok(with_wait_timeout(args.wait_timeout, lifecycle.start(&view, needed, args.wait)).await?)
}
