//! The requests for a host can reach the services of only one stack, and each route has only one service.

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct HostOwnership;

impl Invariant for HostOwnership {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { .. } = observation else { return Ok(()) };
        let services = world.state().services.values().filter(|service| !service.removing);
        let routes = Vec::from_iter(services.flat_map(|it| it.active_routes().iter().map(move |route| (it, route))));
        for (one, route) in &routes {
            for (other, held) in
                routes.iter().filter(|(other, held)| other.id != one.id && covers(&held.host, &route.host))
            {
                if one.spec.owning_stack() != other.spec.owning_stack() || route.name() == held.name() {
                    return Err(format!("{} and {} both claim {}", one.spec.name, other.spec.name, route.name()));
                }
            }
        }
        Ok(())
    }
}

fn covers(pattern: &str, host: &str) -> bool {
    let label = pattern.strip_prefix('*').and_then(|suffix| host.strip_suffix(suffix));
    pattern == host || label.is_some_and(|label| !label.contains('.'))
}
