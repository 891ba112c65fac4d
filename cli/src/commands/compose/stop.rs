//! `orca compose stop`.

use std::time::Duration;

use clap::Args;
use compose::{StateWatch, lifecycle};

use super::project::ProjectArgs;
use super::provider;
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
    let name = project.name()?;
    let session = reporter::session(&*Client::connect(host).await?);
    let view = StateWatch::open(&session, &name).await?.next().await?;
    let mut split = provider::split(project, &args.services)?;
    project.require_services(lifecycle::undeployed(&view, &split.container_services))?;
    let keys =
        if split.only_providers { Vec::new() } else { lifecycle::selected_keys(&view, &split.container_services) };
    if host.dry_run {
        lifecycle::dry_run_stop(&session, &view, &keys).await?;
    } else {
        if args.services.is_empty() {
            split.shut_down_dependent_providers(&session, provider::ProviderAction::Stop).await?;
        }
        lifecycle::stop_in_order(&session, &name, &keys, args.timeout.map(Duration::from_secs)).await?;
    }
    split.shut_down_providers(provider::ProviderAction::Stop, host.dry_run).await
}
