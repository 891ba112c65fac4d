//! A protected path whose route ends does not fall to an open route of the stack, unless that undoes a failed release.

use std::collections::BTreeMap;

use manager::state::{Event, State};
use model::{Service, ServiceSpec};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug, Default)]
pub struct ProtectionLasts {
    /// The revision that served each protected path publicly before.
    public: BTreeMap<String, ServiceSpec>,
}

impl ProtectionLasts {
    fn record_new_paths(&mut self, before: &State, service: &Service) {
        let holder = |name: &str| {
            before.routed_services().find(|it| !it.removing && it.served_routes().iter().any(|own| own.name() == name))
        };

        for route in service.served_routes().iter().filter(|it| it.is_protected() && holder(&it.name()).is_none()) {
            if let Some(other) = holder(&route.host).filter(|it| !it.closed_routes.contains(&route.name())) {
                self.public.insert(route.name(), other.serving_spec().clone());
            }
        }
    }

    /// Returns whether `heir` runs only the revision that served the path `name` before.
    fn is_restored(&self, state: &State, heir: &Service, name: &str) -> bool {
        self.public.get(name).is_some_and(|it| it.name == heir.spec.name && it.container == heir.spec.container)
            && !heir.has_candidate()
            && state.tasks_of(heir.id).all(|it| !it.is_live() || it.spec_version == heir.spec_version)
    }
}

impl Invariant for ProtectionLasts {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, touched, .. } = observation else { return Ok(()) };
        let staying = || world.state().routed_services().filter(|it| !it.removing);

        for event in *touched {
            let Event::Service(id) = event else { continue };
            if let Some(service) = world.state().services.get(id).filter(|it| !it.removing) {
                self.record_new_paths(before, service);
            }
            let Some(old) = before.services.get(id).filter(|it| !it.removing) else { continue };

            for route in old.active_routes().filter(|route| route.is_protected()) {
                let is_kept = staying().any(|it| {
                    it.closed_routes.contains(&route.name())
                        || it.served_routes().iter().any(|other| other.has_same_name(route))
                        || old.served_before.contains_key(&route.name())
                            && self.is_restored(world.state(), it, &route.name())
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
