//! `orca node promote|demote|update|rm`.

use std::time::Duration;

use api::control::{RemoveNodeRequest, UpdateNodeRequest};
use model::{Availability, Node, NodeRole, NodeSpec};

use super::{ClusterNodes, combine_errors};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca node promote` and `orca node demote`.
#[derive(Debug, clap::Args)]
pub struct RoleArgs {
    /// Node IDs, hostnames, or self
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// Arguments of `orca node rm`.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Force remove a node that is still up; it loses access to the swarm
    #[arg(short, long)]
    force: bool,
    /// Node IDs or hostnames
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// Arguments of `orca node update`.
#[derive(Debug, clap::Args)]
pub struct UpdateArgs {
    /// Availability of the node: active (accept new tasks), pause (keep existing tasks only), drain (move tasks to
    /// other nodes)
    #[arg(long, value_name = "WORD")]
    availability: Option<Availability>,
    /// Add or update a node label
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a node label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Role of the node: worker or manager
    #[arg(long, value_name = "ROLE")]
    role: Option<NodeRole>,
    /// Node ID, hostname, or self
    node: String,
}

/// Maximum number of retries when an update conflicts with a concurrent one.
const MAX_RETRIES: u32 = 5;
/// How long to wait for a demoted manager to be removed from the Raft group.
const DEMOTE_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks while waiting for a demotion.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Applies `edit` to a node's spec, and retries on a version conflict. Returns `false` if `edit` made no change.
async fn update_spec(client: &mut Client, name: &str, edit: impl Fn(&Node) -> Option<NodeSpec>) -> Result<bool> {
    let mut retries = 0;
    loop {
        let nodes = ClusterNodes::fetch(client).await?;
        let node = nodes.find(name)?;
        let Some(spec) = edit(node) else { return Ok(false) };
        let request = UpdateNodeRequest {
            node: node.id.to_string(),
            spec: Some(spec.into()),
            expected_version: node.meta.version,
        };
        match client.control.update_node(request).await {
            Ok(_) => return Ok(true),
            Err(status) if status.code() == tonic::Code::Aborted && retries < MAX_RETRIES => retries += 1,
            Err(status) => return Err(status.into()),
        }
    }
}

/// Waits until a demoted manager has left the Raft group. The node cannot be removed before that.
async fn wait_for_demotion(client: &mut Client, name: &str) {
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

/// Updates the availability, labels and role of a node.
pub async fn update(host: &DaemonTarget, args: UpdateArgs) -> Result<()> {
    let mut added = Vec::new();
    for label in &args.label_add {
        let (key, value) = label.split_once('=').unwrap_or((label, ""));
        if key.is_empty() {
            let reason = "expected KEY=VALUE".into();
            return Err(Error::Flag { flag: "--label-add", value: label.clone(), reason });
        }
        added.push((key.to_owned(), value.to_owned()));
    }
    let mut client = Client::connect(host).await?;
    if !args.label_rm.is_empty() {
        let nodes = ClusterNodes::fetch(&mut client).await?;
        let node = nodes.find(&args.node)?;
        if let Some(missing) = args.label_rm.iter().find(|key| !node.spec.labels.contains_key(*key)) {
            let reason = "the node has no such label".into();
            return Err(Error::Flag { flag: "--label-rm", value: missing.clone(), reason });
        }
    }
    let edit = |node: &Node| {
        let mut spec = node.spec.clone();
        spec.availability = args.availability.unwrap_or(spec.availability);
        spec.role = args.role.unwrap_or(spec.role);
        spec.labels.retain(|key, _| !args.label_rm.contains(key));
        spec.labels.extend(added.iter().cloned());
        Some(spec)
    };
    update_spec(&mut client, &args.node, edit).await?;
    if args.role == Some(NodeRole::Worker) {
        wait_for_demotion(&mut client, &args.node).await;
    }
    format::write(&format!("{}\n", args.node))
}

/// Removes nodes from the cluster.
pub async fn remove(host: &DaemonTarget, args: RemoveArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let nodes = ClusterNodes::fetch(&mut client).await?;
    let mut failed = Vec::new();
    for name in &args.nodes {
        let removed = match nodes.find(name) {
            Ok(node) => {
                let request = RemoveNodeRequest { node: node.id.to_string(), force: args.force };
                client.control.remove_node(request).await.map(drop).map_err(Error::from)
            }
            Err(error) => Err(error),
        };
        match removed {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => failed.push(error.to_string()),
        }
    }
    combine_errors(failed)
}
