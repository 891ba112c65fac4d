//! Node conditions: problems of a node that still sends heartbeats.

use crate::model::{Node, NodeState};

/// The conditions of a node. The default value is a healthy node.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeConditions {
    /// The file system of the data directory is low on bytes or inodes.
    pub disk_pressure: bool,
    /// The host is low on available memory.
    pub memory_pressure: bool,
    /// No other node responds through the mesh.
    pub mesh_unreachable: bool,
    /// The node's manager has no disk space for its Raft log.
    pub raft_stalled: bool,
    /// Writes to the data directory hang or fail.
    pub disk_failed: bool,
    /// The node cannot receive or apply its assignments.
    pub assignments_failed: bool,
    /// A node that has backends for this one does not respond through the mesh.
    pub peer_unreachable: bool,
    /// Another machine is trying to connect with this node's identity.
    pub cloned: bool,
    /// The node is shutting down.
    pub stopping: bool,
    /// The daemon was started with `--safe-mode`.
    pub safe_mode: bool,
}

impl NodeConditions {
    /// Returns whether no condition is active.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns whether other nodes are a better place for new tasks. Conditions that another machine can cause do not
    /// count, because a worker could use them to attract tasks.
    pub fn is_impaired(self) -> bool {
        !Self { peer_unreachable: false, cloned: false, ..self }.is_empty()
    }
}

impl Node {
    /// Returns whether the node is connected but cannot write to its data directory.
    pub fn has_failed_disk(&self) -> bool {
        self.state == NodeState::Ready && self.description.conditions.disk_failed
    }
}
