//! A task's observed state and desired state never move backwards.

use manager::state::Event;
use model::TaskState;

use super::{Invariant, Observation};
use crate::event::short_id;
use crate::world::World;

#[derive(Debug)]
pub struct Monotonic;

impl Invariant for Monotonic {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, touched, .. } = observation else { return Ok(()) };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let (Some(old), Some(task)) = (before.tasks.get(id), world.state().tasks.get(id)) else { continue };
            let then = &old.status;
            let now = &task.status;
            if now.state < then.state || now.revision < then.revision && then.state > TaskState::Assigned {
                let text = format!("{}#{} to {}#{}", then.state, then.revision, now.state, now.revision);
                return Err(format!("the status of task {} moved backwards: {text}", short_id(id)));
            }
            if task.desired < old.desired {
                return Err(format!("the desired state of task {} moved backwards", short_id(id)));
            }
        }
        Ok(())
    }
}
