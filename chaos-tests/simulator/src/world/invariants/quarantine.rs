//! The leader does not create, place, start or stop a task of a quarantined service, unless the service is removed.

use manager::state::Command;

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct Quarantine;

impl Invariant for Quarantine {
    fn check(&mut self, _: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, entry, author: Author::Leader, .. } = observation else { return Ok(()) };
        let changed = entry.commands.iter().filter_map(|command| match command {
            Command::CreateTask { task, .. } => Some(task.service),
            Command::AssignTask { task, .. } | Command::SetDesired { task, .. } => {
                Some(base_state.tasks.get(task)?.service)
            }
            _ => None,
        });

        let mut services = changed.filter_map(|id| base_state.services.get(&id));
        match services.find(|service| service.quarantine.is_some() && !service.removing) {
            Some(service) => Err(format!("the leader changed a task of the quarantined service {}", service.spec.name)),
            None => Ok(()),
        }
    }
}
