//! `orca service rebalance`.

use std::collections::BTreeSet;

use api::control::RebalanceResponse;

use super::wait::{WaitFlags, change_failed};
use crate::client::services::{find, list_all};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, reporter};

/// Arguments of `orca service rebalance`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub wait: WaitFlags,
    /// Only show which tasks would move, and why
    #[arg(long)]
    plan: bool,
    /// Service names or IDs (default: all services)
    services: Vec<String>,
}

/// Moves tasks to less loaded nodes, one task per service at a time. Each replacement must be serving before the old
/// task is stopped.
pub async fn rebalance(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let all_services = list_all(&mut client, None).await?;
    let found = args.services.iter().map(|name| find(&all_services, name).map(|service| service.id.to_string()));
    let ids = found.collect::<Result<_>>()?;
    let RebalanceResponse { moves, skipped: stays } =
        client::services::rebalance(&mut client, ids, args.plan).await.map_err(change_failed)?;
    for found in &moves {
        format::write(&format!("{}: {} -> {} ({})\n", found.task, found.from, found.to, found.reason))?;
    }

    // If the user named services, report why any of them was skipped.
    let skipped: Vec<String> =
        stays.iter().map(|(name, reason)| format!("cannot rebalance service {name}: {reason}")).collect();
    if moves.is_empty() {
        format::write("No tasks need to be moved.\n")?;
    } else if !args.plan && args.wait.should_wait() {
        let services = moves.into_iter().map(|found| found.service).collect::<BTreeSet<_>>().into_iter().collect();
        wait_for_rebalance(&mut client, services, &args).await?;
    }
    if skipped.is_empty() || args.services.is_empty() { Ok(()) } else { Err(Error::Multiple(skipped.join("\n"))) }
}

/// Waits until the services have finished rebalancing.
async fn wait_for_rebalance(client: &mut Client, services: Vec<String>, args: &Args) -> Result<()> {
    let status_command = format!("orca service ps {}", services.join(" "));
    let settled = async {
        let mut watch = reporter::session(client).watch_services(services).await?;
        while watch.next().await?.services.iter().any(|service| service.rebalances) {}
        Ok(None)
    };
    args.wait.wait_for(settled).await.map_or(Ok(()), |error| Err(error.into_error(&status_command, None)))
}
