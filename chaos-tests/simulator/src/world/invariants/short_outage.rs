//! A short outage does not end a running task that no other node can run.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::Command;
use model::{NodeId, NodeState, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

/// The longest outage that counts as short.
const SHORT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct ShortOutage {
    /// The time at which each node was last marked as down.
    down_since: BTreeMap<NodeId, Duration>,
}

impl Invariant for ShortOutage {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, entry, .. } = observation else { return Ok(()) };
        for command in &entry.commands {
            if let Command::SetNodeState { node, state: NodeState::Down } = command {
                self.down_since.insert(*node, world.now());
            }

            let Command::OrphanTask { task, .. } = command else { continue };
            let Some(task) = base_state.tasks.get(task).filter(|task| task.is_tied_to_node()) else { continue };
            let node = task.node.and_then(|node| base_state.nodes.get(&node)).filter(|it| !base_state.has_left(it));
            let since = node.and_then(|node| self.down_since.get(&node.id));

            // A singleton stops when its lease expires.
            let runs = [task.desired, task.status.state] == [TaskState::Running; 2] && task.fencing_token.is_none();
            if runs && since.is_some_and(|since| world.now() < *since + SHORT) {
                return Err(format!("{} can run nowhere else, but was orphaned in a short outage", task.name));
            }
        }
        Ok(())
    }
}
