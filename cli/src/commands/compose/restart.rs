//! `orca compose restart`.

use std::time::Duration;

use clap::Args;
use compose::{StateWatch, lifecycle};

use super::project::ProjectArgs;
use super::stop::StopArgs;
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

/// Restarts services.
pub async fn restart(host: &DaemonTarget, project: &ProjectArgs, args: RestartArgs) -> Result<()> {
    let RestartArgs { no_deps, services: args } = args;
    let name = project.name()?;
    let session = reporter::session(&*Client::connect(host).await?);
    let view = StateWatch::open(&session, &name).await?.next().await?;
    project.require_services(lifecycle::undeployed(&view, &args.services))?;
    if host.dry_run {
        return Ok(lifecycle::dry_run_restart(&session, &view, &args.services, no_deps).await?);
    }
    Ok(lifecycle::restart_services(&session, &name, &args.services, no_deps, args.timeout.map(Duration::from_secs))
        .await?)
}
