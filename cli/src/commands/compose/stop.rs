//! `orca compose stop`.

use std::time::Duration;

use clap::Args;
use compose::Progress;
use compose::foreign::{Action, ForeignReplicas};
use compose::lifecycle::Lifecycle;
use compose::provider::ProviderAction;

use super::project::ProjectArgs;
use super::target::Target;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::reporter;

/// Arguments of `orca compose stop`, shared with `restart`.
#[derive(Debug, Args)]
pub struct StopArgs {
    /// Seconds to wait after the stop signal before sending SIGKILL
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u64>,
    /// Service names (default: all)
    pub services: Vec<String>,
}

/// Stops services, dependents first.
pub async fn stop(host: &DaemonTarget, project: &ProjectArgs, args: StopArgs) -> Result<()> {
    let target = Target::new(project, &args.services)?;
    let mut providers = target.providers()?;
    let session = reporter::session(&*Client::connect(host).await?);
    let lifecycle =
        Lifecycle { session: &session, project: &target.name, timeout: args.timeout.map(Duration::from_secs) };
    let (view, containers) = session.state_with_containers(&target.name).await?;
    let graph = target.selection().graph(&view);
    ForeignReplicas::select(&containers, |key| target.selection().selects(key))
        .apply(lifecycle, Action::Stop, host.dry_run)
        .await?;

    if host.dry_run {
        lifecycle.dry_run_stop(&view, &graph, &target.named).await?;
    } else {
        if target.named.is_empty() {
            providers.shut_down_dependent_providers(lifecycle, &graph, ProviderAction::Stop).await?;
        }
        lifecycle.stop(&graph, &target.named, &mut Progress::new(&session)).await?;
    }
    Ok(providers.shut_down_providers(ProviderAction::Stop, host.dry_run).await?)
}
