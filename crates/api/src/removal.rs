//! The notice that a manager sends to a node that was removed from the cluster.
//!
//! A plain rejection does not prove a removal, because a manager whose state is behind also rejects new nodes.

use model::NodeId;
use tonic::Status;

const HEADER: &str = "orca-removed-node";

/// Returns the error message for the removed `node`, with the next step for the operator.
pub fn message(node: NodeId) -> String {
    format!("node {node} was removed from the cluster: run `orca swarm leave --force` on it")
}

/// Marks a rejection as the result of the committed removal of `node`.
pub fn with_notice(mut status: Status, node: NodeId) -> Status {
    if let Ok(value) = node.to_string().parse() {
        status.metadata_mut().insert(HEADER, value);
    }
    status
}

/// Returns the node that a rejection reports as removed.
pub fn removed_node(status: &Status) -> Option<NodeId> {
    status.metadata().get(HEADER)?.to_str().ok()?.parse().ok()
}
