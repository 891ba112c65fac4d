//! A start-first update never waits for a node that only the old task of the same slot occupies, unless the
//! availability budget is spent.

use manager::rules::apply::apply;
use manager::state::{Command, Entry};
use model::{Task, TaskState};

use super::{Invariant, Observation, budget, placement};
use crate::world::World;

#[derive(Debug)]
pub struct StartFirst;

impl Invariant for StartFirst {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let (Observation::LeaderIdle, state) = (observation, world.state()) else { return Ok(()) };
        for task in state.unassigned_tasks().filter(|task| task.desired == TaskState::Running) {
            let Some(service) = state.services.get(&task.service).filter(|it| !it.removing) else { continue };
            let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
            if !is_updating || task.spec_version != service.spec_version {
                continue;
            }
            let is_active = |other: &&Task| other.id != task.id && !other.status.state.is_terminal();
            let others: Vec<&Task> = state.tasks_in_slot(task.service, task.slot_key()).filter(is_active).collect();
            let [old] = others[..] else { continue };
            let Some(node) = old.node.and_then(|node| state.nodes.get(&node)).filter(|_| old.is_live()) else {
                continue;
            };

            let slots = budget::slots(state, service);
            let is_down = |slot: &&_| !state.tasks_in_slot(service.id, **slot).any(|it| budget::serves(state, it));
            let is_spent = slots.iter().filter(is_down).count() >= service.max_unavailable(slots.len());
            if is_spent && budget::serves(state, old) {
                continue;
            }

            let delete = Command::DeleteTask { task: old.id, expected_version: old.meta.version };
            let mut without = state.clone();
            apply(&mut without, &Entry::new(world.leader_wall_time(), vec![delete]))
                .map_err(|error| error.to_string())?;
            if placement::fits(&without, node, task) {
                return Err(format!("{} is blocked only by its predecessor", task.name));
            }
        }
        Ok(())
    }
}
