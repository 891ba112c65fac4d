//! The leader never repeats a task of a replicated job whose restart condition is `none`.

use model::Task;

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct RunOnce;

impl Invariant for RunOnce {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, container } = observation else { return Ok(()) };
        let state = world.state();
        let record = world.nodes[*node].containers.get(container);
        let Some(task) = record.and_then(|record| state.tasks.get(&record.task)) else { return Ok(()) };

        // A rerun that a user requests has a new spec version, or deletes the earlier task.
        let has_run = |other: &Task| {
            let has_started = other.status.container.as_ref().is_some_and(|it| it.started_at.is_set());
            other.id != task.id && (other.spec_version, other.run) == (task.spec_version, task.run) && has_started
        };

        if state.services.get(&task.service).is_some_and(|service| service.spec.runs_at_most_once())
            && state.tasks_in_slot(task.service, task.slot_key()).any(has_run)
        {
            return Err(format!("{} repeats a job that must run at most once", task.name));
        }
        Ok(())
    }
}
