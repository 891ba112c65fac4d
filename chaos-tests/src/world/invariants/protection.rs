//! Removing a service does not leave its protected path to an open route of the stack.

use manager::state::Event;

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct ProtectionLasts;

impl Invariant for ProtectionLasts {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, touched, .. } = observation else { return Ok(()) };
        let staying = || world.state().routed_services().filter(|it| !it.removing);

        for event in *touched {
            let Event::Service(id) = event else { continue };
            let Some(old) = before.services.get(id).filter(|it| !it.removing) else { continue };
            if world.state().services.get(id).is_some_and(|it| !it.removing) {
                continue;
            }

            for route in old.active_routes().filter(|route| route.is_protected()) {
                let is_kept = staying().any(|it| {
                    it.closed_routes.get(&route.name()) == Some(&u64::MAX)
                        || it.served_routes().iter().any(|other| other.has_same_name(route))
                });
                let mut siblings = staying().filter(|it| it.spec.owning_stack() == old.spec.owning_stack());
                let is_open = |other: &model::RouteSpec| other.name() == route.host && !other.is_protected();

                if !is_kept && let Some(heir) = siblings.find(|it| it.served_routes().iter().any(is_open)) {
                    return Err(format!("{} serves {} without its protection", heir.spec.name, route.name()));
                }
            }
        }
        Ok(())
    }
}
