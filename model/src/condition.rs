//! Node conditions: problems of a node that still sends heartbeats (ADR 58).

use crate::{Node, NodeRole, NodeState};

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
    /// Returns whether no condition is active.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns every condition, active or not, in a fixed order.
    pub fn all(self) -> [NodeCondition; 4] {
        let Self { disk_pressure, memory_pressure, mesh_unreachable, raft_stalled } = self;
        [
            (disk_pressure, "DiskPressure", "the data directory is low on space or inodes; see `orca system df` there"),
            (memory_pressure, "MemoryPressure", "little memory is available; see `orca stats` there"),
            (mesh_unreachable, "MeshUnreachable", "no other node responds over UDP; run `orca network doctor`"),
            (raft_stalled, "RaftLogStalled", "the Raft log has no disk space, which risks the quorum; free some space"),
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
        if self.state != NodeState::Ready {
            return NodeConditions::default();
        }
        let mut conditions = self.description.conditions;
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
