//! With the stop-first order, the leader never lets a task start while an earlier task of its slot is running. This
//! applies to drains as well as to updates.

use manager::state::Event;
use model::{Task, TaskState, UpdateOrder};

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
            let Some(spec) = base_state.services.get(&task.service).map(|service| &service.spec) else { continue };
            let stops_first = !spec.mode.is_job()
                && spec.update_config().is_some_and(|it| spec.with_default_order(it).order == UpdateOrder::StopFirst);
            if !stops_first || before.tasks.get(id).is_some_and(|old| old.desired == TaskState::Running) {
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
