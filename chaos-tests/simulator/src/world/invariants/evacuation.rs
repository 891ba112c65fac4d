//! A node that shuts down keeps the tasks that are bound to it, and those that fit nowhere else.
//!
//! Every stop on such a node counts as an eviction, because no scenario changes a service during a shutdown.

use manager::state::{Event, State};
use model::Task;

use super::{Invariant, Observation, placement};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct Evacuation;

impl Invariant for Evacuation {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, author: Author::Leader, touched, .. } = *observation else {
            return Ok(());
        };

        for event in touched {
            let Event::Task(id) = event else { continue };
            let Some(task) = base_state.tasks.get(id) else { continue };
            let Some(node) = task.node.and_then(|node| base_state.nodes.get(&node)) else { continue };
            let was_active = task.is_live() && !task.status.state.is_terminal();
            if node.is_stopping() && was_active && world.state().tasks.get(id).is_none_or(|now| !now.is_live()) {
                check_eviction(base_state, task)?;
            }
        }
        Ok(())
    }
}

/// Checks the decision to evict `task` against the `state` that the leader saw.
fn check_eviction(state: &State, task: &Task) -> Result<(), String> {
    // Every simulated mount holds local data.
    if task.pinned_node.is_some() || task.spec.mounts().next().is_some() {
        return Err(format!("{} was evicted although it is bound to its node", task.name));
    }

    let mut slot = state.tasks_in_slot(task.service, task.slot_key());
    let has_other_task = slot.any(|other| other.id != task.id && other.is_live() && other.node.is_some());
    if !has_other_task && !state.nodes.values().any(|node| placement::fits(state, node, task)) {
        return Err(format!("{} was evicted although it fits nowhere else", task.name));
    }
    Ok(())
}
