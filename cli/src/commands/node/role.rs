//! `orca node promote` and `orca node demote`.

use std::time::Duration;

use model::{Node, NodeRole, NodeSpec};

use super::update::update_spec;
use super::{ClusterNodes, combine_errors};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca node promote` and `orca node demote`.
#[derive(Debug, clap::Args)]
pub struct RoleArgs {
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    nodes: Vec<String>,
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

/// Promotes or demotes nodes to `role`.
pub async fn set_role(host: &DaemonTarget, args: RoleArgs, role: NodeRole) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failed = Vec::new();
    for name in &args.nodes {
        let edit = |node: &Node| (node.spec.role != role).then(|| NodeSpec { role, ..node.spec.clone() });
        let changed = update_spec(&mut client, name, edit).await;
        if changed.is_ok() && role == NodeRole::Worker {
            wait_for_demotion(&mut client, name).await;
        }
        match changed {
            Ok(true) if role == NodeRole::Manager => {
                format::write(&format!("Node {name} promoted to a manager in the swarm.\n"))?;
            }
            Ok(true) => format::write(&format!("Manager {name} demoted in the swarm.\n"))?,
            Ok(false) => format::write(&format!("Node {name} is already a {role}.\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
