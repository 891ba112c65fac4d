//! `orca compose restart`.

use std::time::Duration;

use clap::Args;
use compose::foreign::{Action, ForeignReplicas};
use compose::lifecycle::Lifecycle;

use super::project::ProjectArgs;
use super::stop::StopArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::reporter;

/// Arguments of `orca compose restart`.
#[derive(Debug, Args)]
pub struct RestartArgs {
    /// Don't restart dependent services
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    services: StopArgs,
}

/// Restarts services, and the dependents that set `restart: true` in `depends_on`.
pub async fn restart(host: &DaemonTarget, project: &ProjectArgs, args: RestartArgs) -> Result<()> {
    let RestartArgs { no_deps, services: args } = args;
    let target = Target::with_dependents(project, &args.services)?;
    let session = reporter::session(&*Client::connect(host).await?);
    let lifecycle =
        Lifecycle { session: &session, project: &target.name, timeout: args.timeout.map(Duration::from_secs) };
    let (view, containers) = session.state_with_containers(&target.name).await?;
    let graph = target.selection().graph(&view).restart_edges();
    target.require_named(&graph)?;

    let graph = if no_deps { graph.only(&target.named) } else { graph.with_dependents(&target.named) };
    let foreign = ForeignReplicas::select(&containers, |key| target.selection().selects(key) || graph.contains(key));
    foreign.apply(lifecycle, Action::Restart, host.dry_run).await?;
    let graph = foreign.remove_from(graph, &view);
    match host.dry_run {
        true => Ok(lifecycle.dry_run_restart(&view, &graph).await?),
        false => Ok(lifecycle.restart(&view, graph).await?),
    }
}
