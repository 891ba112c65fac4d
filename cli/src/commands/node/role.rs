//! `orca node promote` and `orca node demote`, and the wait that they share with `update`.

use std::time::Duration;

use model::{Node, NodeRole, NodeSpec, NodeState};

use super::update::update_spec;
use super::{ClusterNodes, combine_errors};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, options};

/// Arguments of `orca node promote` and `orca node demote`.
#[derive(Debug, clap::Args)]
pub struct RoleArgs {
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    pub nodes: Vec<String>,
}

/// How long to wait for a node to join or leave the Raft group.
const ROLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between checks while waiting for that.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gives `role` to each node in turn, and waits until it takes effect.
pub async fn set_roles(host: &DaemonTarget, args: RoleArgs, role: NodeRole) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let edit = |node: &Node| (node.spec.role != role).then(|| NodeSpec { role, ..node.spec.clone() });

    let mut failed = Vec::new();
    for name in &args.nodes {
        let changed = update_spec(&mut client, name, edit).await;
        if changed.is_ok() {
            wait_for_role(&mut client, name, role).await;
        }
        match (changed, role) {
            (Ok(true), NodeRole::Manager) => {
                format::write(&format!("Node {name} promoted to a manager in the swarm.\n"))?
            }
            (Ok(true), NodeRole::Worker) => format::write(&format!("Manager {name} demoted in the swarm.\n"))?,
            (Ok(false), _) => format::write(&format!("Node {name} is already a {role}.\n"))?,
            (Err(error), _) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}

/// Waits until a node has joined or left the Raft group. Until then, the image tags of a promoted node are ignored, and
/// a demoted one cannot be removed. Prints a warning on timeout, or if a promoted node is down.
pub async fn wait_for_role(client: &mut Client, name: &str, role: NodeRole) {
    let is_promotion = role == NodeRole::Manager;
    let has_role = async {
        // An error also ends the wait, because a node that has demoted itself can no longer query the cluster.
        while let Ok(nodes) = ClusterNodes::fetch(client).await
            && let Ok(node) = nodes.find(name)
            && node.manager.is_some() != is_promotion
        {
            if is_promotion && node.state == NodeState::Down {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    };

    if !tokio::time::timeout(ROLE_TIMEOUT, has_role).await.unwrap_or(false) {
        let change = if is_promotion { "joined" } else { "left" };
        options::warn(&format!(
            "node {name} has not {change} the Raft group yet; wait until `orca node ls` shows it as a {role}"
        ));
    }
}
