//! Changes the spec of a node, and waits until a new role holds.

use std::time::Duration;

use api::client::Connection;
use api::swarm::GetSwarmRequest;
use model::{Node, NodeId, NodeRole, NodeSpec, NodeState};
use tonic::Status;

use crate::error::{Error, Result};
use crate::retry::POLL_INTERVAL;
use crate::{ConflictRetries, Reporter, swarm};

/// How long a node may take to join or leave the Raft group. A new manager first receives the whole state.
const ROLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Returns clients whose node-level requests are forwarded to `node`.
pub(crate) fn forwarded_to(client: &Connection, node: NodeId) -> Result<Connection, Status> {
    Ok(client.for_node(node.to_string().parse().map_err(|_| Status::internal("invalid node ID"))?))
}

/// Returns a node, and whether it is a manager that votes and that the leader reaches.
async fn read(client: &mut Connection, id: NodeId) -> Result<(Node, bool), Status> {
    let id = id.to_string();
    let reply = client.control.cluster_with_nodes(vec![id.clone()]).await?;
    let found = reply.nodes.into_iter().find(|node| node.id == id);
    let node = Node::try_from(found.ok_or_else(|| Status::not_found(format!("node {id} not found")))?)?;

    let votes = node.manager.is_some() && !reply.unreachable.contains(&id);
    Ok((node, votes))
}

/// Updates a node's spec to the one that `edit` returns, and retries on a version conflict. If `edit` returns `None`,
/// changes nothing and returns `false`.
pub async fn update_spec(
    client: &mut Connection,
    id: NodeId,
    edit: impl Fn(&Node) -> Option<NodeSpec>,
    reporter: &impl Reporter,
) -> Result<bool, Status> {
    let mut retries = ConflictRetries::default();
    loop {
        let (node, _) = read(client, id).await?;
        let Some(spec) = edit(&node) else { return Ok(false) };

        match swarm::update_node(client, swarm::node_request(&node, spec)).await {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| reporter.warn(warning));
                return Ok(true);
            }
            Err(status) if retries.should_retry(&status) => {}
            Err(status) => return Err(status),
        }
    }
}

/// Gives `role` to a node, and waits until it holds. Returns whether the node's spec has changed.
pub async fn set_role(client: &mut Connection, node: &Node, role: NodeRole, reporter: &impl Reporter) -> Result<bool> {
    let edit = |node: &Node| (node.spec.role != role).then(|| NodeSpec { role, ..node.spec.clone() });
    let has_changed = update_spec(client, node.id, edit, reporter).await?;

    wait_for_role(client, node, role, reporter).await?;
    Ok(has_changed)
}

/// Waits until a promoted node votes, or until a demoted one has left the Raft group. Only warns if a promoted node is
/// down, because it joins when it returns.
///
/// # Errors
/// Returns [`Error::RolePending`] after a timeout. The managers keep trying.
pub async fn wait_for_role(
    client: &mut Connection,
    node: &Node,
    role: NodeRole,
    reporter: &impl Reporter,
) -> Result<()> {
    let is_own = client.local_node().await? == node.id.to_string();
    let holds = async {
        loop {
            if is_own && role == NodeRole::Worker {
                // This node loses its view of the cluster. Once it has left the group, it becomes a worker, and closes
                // the connections of users.
                let own = client.swarm.get_swarm(GetSwarmRequest {}).await;
                if own.ok().is_none_or(|own| NodeRole::from(own.get_ref().role()) == role) {
                    return;
                }
            } else if let Ok((now, votes)) = read(client, node.id).await {
                match role {
                    NodeRole::Worker if now.manager.is_none() => return,
                    NodeRole::Manager if votes => return,
                    NodeRole::Manager if now.state == NodeState::Down => {
                        return reporter.warn(&format!("node {} is down, and votes only once it is back", now.name()));
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    let late = |_| Error::RolePending { node: node.name(), role, seconds: ROLE_TIMEOUT.as_secs() };
    tokio::time::timeout(ROLE_TIMEOUT, holds).await.map_err(late)
}
