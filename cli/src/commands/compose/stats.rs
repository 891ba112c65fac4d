//! `orca compose stats`.

use clap::Args;

use super::project::ProjectArgs;
use super::select;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::stats;
use crate::error::Result;

/// Arguments of `orca compose stats`.
#[derive(Debug, Args)]
pub struct StatsArgs {
    #[command(flatten)]
    show: stats::DisplayArgs,
    /// Service name (default: all)
    service: Option<String>,
}

/// Shows the resource usage of the containers of services.
pub async fn stats(host: &DaemonTarget, project: &ProjectArgs, args: StatsArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let only: Vec<String> = args.service.into_iter().collect();
    let containers = select::containers_of_services(&mut client, project, &only, args.show.all).await?;
    if containers.is_empty() {
        return Ok(());
    }
    stats::follow(&mut client, containers.into_iter().map(|container| container.id).collect(), &args.show).await
}
