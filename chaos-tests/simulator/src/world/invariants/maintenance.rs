//! Only an operator's command ends or changes the maintenance of a service.

use manager::state::{Command, Event};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct MaintenanceLasts;

impl Invariant for MaintenanceLasts {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, entry, touched, .. } = observation else { return Ok(()) };
        if entry.commands.iter().any(|command| matches!(command, Command::SetMaintenance { .. })) {
            return Ok(());
        }

        for event in *touched {
            if let Event::Service(id) = event
                && let Some((old, new)) = before.services.get(id).zip(world.state().services.get(id))
                && old.maintenance.is_some()
                && old.maintenance != new.maintenance
            {
                return Err(format!("{} left maintenance without a command", new.spec.name));
            }
        }
        Ok(())
    }
}
