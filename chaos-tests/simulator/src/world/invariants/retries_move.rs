//! A retry does not return to a node on which its service has failed while another suitable node is untried.

use manager::state::State;
use model::{Node, Task, TaskState};

use super::{Invariant, Observation, placement};
use crate::world::World;

#[derive(Debug)]
pub struct RetriesMove;

impl Invariant for RetriesMove {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, .. } = observation else { return Ok(()) };
        for (task, node) in observation.assigned_tasks(world) {
            let has_failed = |state: &State, node: &Node| {
                let failed = |it: &Task| {
                    let has_crashed = it.status.containers().any(|it| it.restart_count > 0);
                    matches!(it.status.state, TaskState::Failed | TaskState::Rejected) || has_crashed && !it.is_live()
                };
                state.tasks_of(task.service).any(|it| it.node == Some(node.id) && failed(it))
            };

            // The same entry may prune the task history or fill other nodes.
            let states = [*base_state, world.state()];
            let is_better =
                |other: &Node| states.iter().all(|it| !has_failed(it, other) && placement::fits(it, other, task));
            if task.failed_attempts > 0
                && task.spec.mounts().next().is_none()
                && states.iter().all(|state| has_failed(state, node))
                && base_state.nodes.values().any(is_better)
            {
                return Err(format!(
                    "{} was retried on a node that has failed, although another is untried",
                    task.name
                ));
            }
        }
        Ok(())
    }
}
