//! Changes to a node's role, shared by `orca node promote`, `demote` and `update`.

use std::time::Duration;

use model::{Node, NodeRole, NodeSpec};

use super::ClusterNodes;
use super::update::update_spec;
use crate::client::Client;
use crate::error::Result;

/// Arguments of `orca node promote` and `orca node demote`.
#[derive(Debug, clap::Args)]
pub struct RoleArgs {
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    pub nodes: Vec<String>,
}

/// How long to wait for a demoted manager to be removed from the Raft group.
const DEMOTE_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between checks while waiting for a demotion.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until a demoted manager has left the Raft group, which must happen before the node can be removed. Prints a
/// warning on timeout.
pub async fn wait_for_demotion(client: &mut Client, name: &str) {
    let demoted = async {
        // An error also ends the wait, because a node that has demoted itself can no longer query the cluster.
        while let Ok(nodes) = ClusterNodes::fetch(client).await
            && nodes.find(name).is_ok_and(|node| node.manager.is_some())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    if tokio::time::timeout(DEMOTE_TIMEOUT, demoted).await.is_err() {
        eprintln!(
            "node {name} is still a member of the Raft group: it can be removed once `orca node ls` shows it as a worker"
        );
    }
}

/// Sets the role of a node. Returns `false` if the node already had that role.
pub async fn set_role(client: &mut Client, name: &str, role: NodeRole) -> Result<bool> {
    let edit = |node: &Node| (node.spec.role != role).then(|| NodeSpec { role, ..node.spec.clone() });
    update_spec(client, name, edit).await
}
