//! Gives nodes conditions at random. True and false reports look the same to the managers, so this covers both.

use model::NodeConditions;

use super::World;

impl World {
    /// Gives a healthy node a random condition, or ends the node's condition.
    pub(super) fn toggle_condition(&mut self, node: usize) {
        let mut conditions = NodeConditions::default();
        if self.nodes[node].conditions.is_empty() {
            match self.random.below(5) {
                0 => conditions.disk_pressure = true,
                1 => conditions.memory_pressure = true,
                2 => (conditions.disk_pressure, conditions.raft_stalled) = (true, true),
                _ => conditions.mesh_unreachable = true,
            }
        }

        self.trace.record(self.queue.now(), format!("node {node} has the conditions {:?}", conditions.names()));
        self.nodes[node].conditions = conditions;
        self.schedule_description(node);
    }
}
