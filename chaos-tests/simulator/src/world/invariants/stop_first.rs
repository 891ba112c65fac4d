//! With the stop-first order, the leader never lets a task start while an earlier task of its slot is running. This
//! applies to drains as well as to updates.

use manager::state::Event;
use model::{Service, Task, TaskState, UpdateOrder};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct StopFirst;

impl Invariant for StopFirst {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, base_state, author: Author::Leader, touched, .. } = observation else {
            return Ok(());
        };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let Some(task) = world.state().tasks.get(id).filter(|task| task.desired == TaskState::Running) else {
                continue;
            };
            let was_started = before.tasks.get(id).is_some_and(|old| old.desired == TaskState::Running);
            if was_started || !base_state.services.get(&task.service).is_some_and(stops_first) {
                continue;
            }

            let runs = |other: &&Task| other.id != *id && other.status.state == TaskState::Running;
            let mut others = world.state().tasks_in_slot(task.service, task.slot_key()).filter(runs);
            if let Some(other) = others.find(|other| base_state.tasks.contains_key(&other.id)) {
                return Err(format!("{} may start although {} is still running", task.name, other.name));
            }
        }
        Ok(())
    }
}

/// Returns whether the replicas of a swarm service must stop before their replacements start.
pub(super) fn stops_first(service: &Service) -> bool {
    let spec = &service.spec;
    let Some(config) = spec.update_config().filter(|_| !spec.mode.is_job()) else { return false };

    // Routes make start-first the default, also while only an earlier revision has them.
    let drops_routes = spec.routes.is_empty() && service.is_routed();
    let may_overlap = config.order == UpdateOrder::Auto && drops_routes && !spec.has_exclusive_storage();
    spec.with_default_order(config).order == UpdateOrder::StopFirst && !may_overlap
}
