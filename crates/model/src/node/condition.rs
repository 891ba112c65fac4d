//! Node conditions: problems of a node that still sends heartbeats.

use crate::{Node, NodeRole, NodeState};

const PEER_UNREACHABLE: &str = "PeerUnreachable";
const ASSIGNMENTS_FAILED: &str = "AssignmentsFailed";
const CLONED: &str = "Cloned";

/// The conditions of a node. The default value is a healthy node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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

/// One of the [`NodeConditions`], for display.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCondition {
    /// The identifier in listings, events and metrics.
    pub name: &'static str,
    /// What is wrong, and what an operator can do.
    pub message: &'static str,
    pub is_active: bool,
}

impl NodeConditions {
    /// What safe mode means, and how to end it.
    pub const SAFE_MODE: &str = "the daemon is in safe mode: it starts no container, and as the leader it only performs \
                                 removals; restart it without `safe-mode`";

    /// Returns whether no condition is active.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns whether other nodes are a better place for new tasks. Conditions that another machine can cause do not
    /// count, because a worker could use them to attract tasks.
    pub fn is_impaired(self) -> bool {
        !Self { peer_unreachable: false, cloned: false, ..self }.is_empty()
    }

    /// Returns every condition, active or not, in a fixed order.
    pub fn all(self) -> [NodeCondition; 10] {
        let Self {
            disk_pressure,
            memory_pressure,
            mesh_unreachable,
            raft_stalled,
            disk_failed,
            assignments_failed,
            peer_unreachable,
            cloned,
            stopping,
            safe_mode,
        } = self;

        [
            (disk_pressure, "DiskPressure", "the data directory is low on space or inodes; see `orca system df` there"),
            (memory_pressure, "MemoryPressure", "little memory is available; see `orca stats` there"),
            (mesh_unreachable, "MeshUnreachable", "no other node responds over UDP; run `orca network doctor`"),
            (raft_stalled, "RaftLogStalled", "the disk is full, so the node cannot save changes; free some space"),
            (disk_failed, "DiskFailed", "writes to the data directory hang or fail; see `dmesg` there"),
            (assignments_failed, ASSIGNMENTS_FAILED, "changes do not take effect on the node; see its daemon's log"),
            (peer_unreachable, PEER_UNREACHABLE, "the link to another node is broken; run `orca network doctor`"),
            (cloned, CLONED, "another machine has this node's identity; run `orca swarm leave --force` on the clone"),
            (stopping, "Stopping", "the host is shutting down, or `orca system stop` was run there"),
            (safe_mode, "SafeMode", Self::SAFE_MODE),
        ]
        .map(|(is_active, name, message)| NodeCondition { name, message, is_active })
    }

    /// Returns the active conditions.
    pub fn active(self) -> impl Iterator<Item = NodeCondition> {
        self.all().into_iter().filter(|condition| condition.is_active)
    }

    /// Returns the names of the active conditions.
    pub fn names(self) -> Vec<&'static str> {
        self.active().map(|condition| condition.name).collect()
    }
}

impl Node {
    /// Returns the reported conditions that count against this node, given all `nodes` of the cluster. A node that is
    /// not ready has none, because its report is out of date.
    pub fn conditions<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> NodeConditions {
        if !self.description.conditions.peer_unreachable {
            return self.conditions_without_links(nodes);
        }

        let nodes = Vec::from_iter(nodes);
        let peer_unreachable = nodes.iter().any(|peer| self.has_broken_link_to(peer));
        NodeConditions { peer_unreachable, ..self.conditions_without_links(nodes) }
    }

    /// Returns the name and the message of each of [`Self::conditions`]. The messages name the other machines involved.
    pub fn describe_conditions<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> Vec<(&'static str, String)> {
        if self.description.conditions.is_empty() {
            return Vec::new();
        }

        let nodes = Vec::from_iter(nodes);
        let peers = Vec::from_iter(nodes.iter().filter(|peer| self.has_broken_link_to(peer)).map(|peer| peer.name()));
        let describe = |NodeCondition { name, message, .. }| match name {
            PEER_UNREACHABLE => (name, format!("{message} (no response from {})", peers.join(", "))),
            ASSIGNMENTS_FAILED => (name, format!("{message} ({})", self.description.assignment_error)),
            CLONED => (name, format!("{message} ({})", self.description.rejected_clone)),
            _ => (name, message.to_owned()),
        };
        self.conditions(nodes).active().map(describe).collect()
    }

    /// Returns [`NodeConditions::is_impaired`] for [`Self::conditions`], without examining every node.
    pub fn is_impaired<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> bool {
        self.conditions_without_links(nodes).is_impaired()
    }

    /// Returns whether the node is connected but cannot write to its data directory.
    pub fn has_failed_disk(&self) -> bool {
        self.state == NodeState::Ready && self.description.conditions.disk_failed
    }

    /// Returns whether the node is connected but cannot receive or apply its assignments.
    pub fn has_failed_assignments(&self) -> bool {
        self.state == NodeState::Ready && self.description.conditions.assignments_failed
    }

    /// Returns the state that users see. A node whose assignments fail is not ready, although it sends heartbeats.
    pub fn shown_state(&self) -> NodeState {
        if self.has_failed_assignments() { NodeState::Unknown } else { self.state }
    }

    /// Returns whether the node has announced its shutdown, and is not marked down yet.
    pub fn is_stopping(&self) -> bool {
        self.state != NodeState::Down && self.description.conditions.stopping
    }

    /// Returns whether this node cannot reach `peer`, although both are ready and reach other nodes.
    pub fn has_broken_link_to(&self, peer: &Self) -> bool {
        let is_in_mesh = |node: &Self| node.state == NodeState::Ready && !node.description.conditions.mesh_unreachable;
        self.description.unreachable_peers.contains(&peer.id) && is_in_mesh(self) && is_in_mesh(peer)
    }

    fn conditions_without_links<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> NodeConditions {
        if self.state != NodeState::Ready {
            return NodeConditions::default();
        }

        let mut conditions = NodeConditions { peer_unreachable: false, ..self.description.conditions };
        conditions.raft_stalled &= self.manager.is_some();
        if conditions.mesh_unreachable {
            // Nodes that are down cannot respond, and a single worker could stay silent on purpose.
            let mut peers = nodes.into_iter().filter(|peer| peer.id != self.id && peer.state == NodeState::Ready);
            let is_manager = peers.next().is_some_and(|peer| peer.spec.role == NodeRole::Manager);
            conditions.mesh_unreachable = is_manager || peers.next().is_some();
        }
        conditions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Meta, NodeDescription, NodeId};

    #[test]
    fn silence_of_one_worker_or_of_down_nodes_is_no_condition() {
        let conditions = NodeConditions { mesh_unreachable: true, raft_stalled: true, ..NodeConditions::default() };
        let description = NodeDescription { conditions, ..NodeDescription::default() };
        let mut nodes = [1, 2, 3]
            .map(|id| Node::new(NodeId::from_random(id), Meta::default(), description.clone(), NodeState::Ready));
        nodes[0].spec.role = NodeRole::Manager;
        let names = |nodes: &[Node; 3]| nodes.each_ref().map(|node| node.conditions(nodes).names().concat());
        assert_eq!(names(&nodes), ["MeshUnreachable"; 3]);
        nodes[2].state = NodeState::Down;
        assert_eq!(names(&nodes), ["", "MeshUnreachable", ""]);
    }
}
