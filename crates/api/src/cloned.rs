//! The rejection that a manager sends to a machine that has the identity of another running machine.

use model::NodeId;
use tonic::Status;
use tonic::metadata::MetadataValue;

const HEADER: &str = "orca-cloned-node";

/// Returns the status that rejects a clone of `node`, with the next steps for the operator.
pub fn rejection(node: NodeId) -> Status {
    let mut status = Status::failed_precondition(format!(
        "this machine is rejected as a clone, because another machine runs as node {node}: run `orca swarm leave --force` \
         here and join again, or shut the other machine down, stop this daemon, delete swarm/clone in its data directory \
         and start it again"
    ));
    status.metadata_mut().insert(HEADER, MetadataValue::from_static("true"));
    status
}

/// Returns whether `status` is a [`rejection`].
pub fn is_rejection(status: &Status) -> bool {
    status.metadata().contains_key(HEADER)
}
