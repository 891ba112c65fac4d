//! Sends cluster commands to another manager while the context's own is unavailable.

use std::sync::OnceLock;

use api::client::Connection;
use api::swarm::GetSwarmRequest;
use api::types::NodeRole;
use serde::{Deserialize, Serialize};
use tonic::transport::Channel;

use super::{DaemonTarget, channel};
use crate::error::Result;

/// The manager that this process has chosen. All connections of a command must reach the same node.
static CHOSEN: OnceLock<String> = OnceLock::new();

/// The cluster of a context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KnownCluster {
    pub id: String,
    /// The addresses of the other managers.
    pub managers: Vec<String>,
}

/// Opens a channel to the first manager that responds, and returns its address too.
pub(super) async fn connect(host: &DaemonTarget) -> Result<(String, Channel)> {
    let Some(cluster) = host.cluster.as_ref().filter(|cluster| !cluster.managers.is_empty() && !host.for_projects)
    else {
        return open(host, &host.address).await;
    };
    if let Some(address) = CHOSEN.get() {
        return open(host, address).await;
    }

    let addresses = [std::slice::from_ref(&host.address), cluster.managers.as_slice()].concat();
    for (index, address) in addresses.iter().enumerate() {
        if let Ok(opened) = open(host, address).await
            && manages(opened.1.clone(), &cluster.id).await
        {
            CHOSEN.get_or_init(|| address.clone());
            return Ok(opened);
        }
        if let Some(next) = addresses.get(index + 1) {
            eprintln!("WARNING: {address} is not available as a manager of this cluster; trying {next}");
        }
    }

    // The command's own request then gets the reason, such as a locked manager.
    open(host, CHOSEN.get_or_init(|| host.address.clone())).await
}

async fn open(host: &DaemonTarget, address: &str) -> Result<(String, Channel)> {
    let target = DaemonTarget { address: address.to_owned(), ..host.clone() };
    let opened = channel(&target).await?;
    Ok((target.address, opened))
}

/// Returns whether the daemon manages this cluster. It may have been demoted, or reused for another one.
async fn manages(channel: Channel, cluster: &str) -> bool {
    let Ok(swarm) = Connection::new(channel, true).swarm.get_swarm(GetSwarmRequest {}).await else { return false };
    let swarm = swarm.into_inner();
    swarm.cluster == cluster && swarm.role() == NodeRole::Manager && !swarm.locked
}
