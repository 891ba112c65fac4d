//! The job of a one-off task never gets a second task, and its task does not start before its client has asked.

use std::collections::BTreeMap;

use manager::state::Event;
use model::{ServiceId, TaskId, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

/// The first task of each job.
#[derive(Debug, Default)]
pub struct OneOff(BTreeMap<ServiceId, TaskId>);

impl Invariant for OneOff {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { touched, .. } = *observation else { return Ok(()) };
        let state = world.state();

        for event in touched {
            let Event::Task(id) = event else { continue };
            let Some(task) = state.tasks.get(id).filter(|it| it.spec.container.origin().is_some()) else { continue };
            if *self.0.entry(task.service).or_insert(task.id) != task.id {
                return Err(format!("{} repeats a one-off task", task.name));
            }

            let awaits_client = state.services.get(&task.service).is_some_and(|job| job.create_only);
            if awaits_client && task.desired == TaskState::Running {
                return Err(format!("{} starts without its client", task.name));
            }
        }
        Ok(())
    }
}
