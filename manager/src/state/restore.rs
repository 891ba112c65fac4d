//! What the managers know about the last restore from a backup (ADR 79).

use imbl::OrdSet;
use model::{NodeId, NodeState, TaskId, Timestamp};

use super::State;

/// The maximum number of differences that are recorded.
const DIFFERENCES_MAX: usize = 1000;

/// The progress and the findings of the last restore. Empty if there was none.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Restore {
    pub at: Timestamp,
    /// The nodes of the backup that have not reported their tasks yet.
    pub unreported: OrdSet<NodeId>,
    /// The ended tasks that their nodes no longer have. A node that received one would run it again.
    pub withheld: OrdSet<TaskId>,
    /// How the nodes' tasks differed from the backup, for the operator.
    pub differences: OrdSet<String>,
}

impl Restore {
    pub(super) fn note(&mut self, difference: String) {
        let is_full = self.differences.len() >= DIFFERENCES_MAX;
        self.differences.insert(if is_full { "there are more differences".into() } else { difference });
    }
}

impl State {
    /// Returns whether a node has neither reported its tasks since a restore nor been marked as down. The leader plans
    /// nothing until then, because that node may have newer data.
    pub fn awaits_task_reports(&self) -> bool {
        self.restore.unreported.iter().filter_map(|id| self.nodes.get(id)).any(|node| node.state == NodeState::Ready)
    }

    /// Describes how the cluster differs from the restored backup, one line for each finding.
    pub fn restore_differences(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.restore.differences.iter().cloned());

        let silent = self.restore.unreported.iter().filter_map(|id| self.nodes.get(id));
        for node in silent.filter(|node| !self.has_left(node)) {
            lines.push(format!("node {}: has not reconnected, and may have newer tasks and volumes", node.name()));
        }

        for volume in self.volumes.values() {
            let name = &volume.name;
            let holders = self.nodes.values().filter(|node| node.description.volumes.contains(name));
            let others = holders.filter(|node| self.volumes.get(name, node.id).is_none()).map(model::Node::name);
            let others = Vec::from_iter(others).join(", ");
            let is_present = self.nodes.get(&volume.node).is_some_and(|node| self.holds_volume(node, volume));

            let finding = if !others.is_empty() {
                format!("the copy on {others} may be newer")
            } else if volume.id.is_some() && !is_present {
                "that copy is not available".to_owned()
            } else {
                continue;
            };
            let home = &volume.hostname;
            lines.push(format!(
                "volume {name}: the backup uses the copy on {home}, but {finding}; see `orca volume ls --cluster`"
            ));
        }

        lines
    }
}
