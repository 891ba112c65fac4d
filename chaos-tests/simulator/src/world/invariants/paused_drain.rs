//! A paused update does not keep its old tasks on a drained node.
//!
//! A drain lets a job finish, and restored managers plan nothing until the nodes have reported.

use model::{Availability, Service, Task, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct PausedDrain;

impl Invariant for PausedDrain {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let (Observation::LeaderIdle, state) = (observation, world.state()) else { return Ok(()) };
        if state.awaits_task_reports() {
            return Ok(());
        }

        let drained = state.nodes.values().filter(|node| node.spec.availability == Availability::Drain);
        for task in drained.flat_map(|node| state.tasks_on(node.id)) {
            let is_updated = |service: &&Service| !service.removing && !service.spec.mode.is_job();
            let Some(service) = state.services.get(&task.service).filter(is_updated) else { continue };
            let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
            let stays = task.is_live() && task.status.state == TaskState::Running;
            // A task may stay while it waits for its replacement or for the availability budget.
            let is_replacement = |other: &Task| other.id != task.id && other.is_live();
            let is_moving = state.tasks_in_slot(service.id, task.slot_key()).any(is_replacement);
            let awaits_volumes = state.standbys.values().any(|it| state.source_tasks(it).any(|own| own.id == task.id));
            if is_paused && !is_moving && !awaits_volumes && stays && task.spec_version != service.spec_version {
                return Err(format!("a paused update keeps {} on a drained node", task.name));
            }
        }
        Ok(())
    }
}
