//! A task's observed state and desired state never move backwards.

use manager::state::Event;
use model::TaskState;

use super::{Invariant, Moment};
use crate::event::short;
use crate::world::World;

#[derive(Debug)]
pub struct Forward;

impl Invariant for Forward {
    fn check(&mut self, world: &World, moment: &Moment<'_>) -> Result<(), String> {
        let Moment::Entry { before, touched, .. } = moment else { return Ok(()) };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let (Some(old), Some(task)) = (before.tasks.get(id), world.state().tasks.get(id)) else { continue };
            let (then, now) = (&old.status, &task.status);
            if now.state < then.state || now.revision < then.revision && then.state > TaskState::Assigned {
                let text = format!("{}#{} to {}#{}", then.state, then.revision, now.state, now.revision);
                return Err(format!("the status of task {} moved backwards: {text}", short(id)));
            }
            if task.desired < old.desired {
                return Err(format!("the desired state of task {} moved backwards", short(id)));
            }
        }
        Ok(())
    }
}
