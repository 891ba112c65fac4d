//! Without grants, a deployer shares no host with another stack, and each route has only one service. A
//! service takes requests from another one of its stack only when it has succeeded. A stack inherits only the
//! hosts that an admin has declared for it.

use model::confinement::CONFINED_LABEL;
use model::{RouteSpec, Service};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct HostOwnership;

impl Invariant for HostOwnership {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, .. } = observation else { return Ok(()) };
        for service in world.state().services.values() {
            let of_stack =
                || before.services.values().filter(|it| it.spec.owning_stack() == service.spec.owning_stack());
            if let Some(host) = service.inherited_hosts.iter().find(|host| !of_stack().any(|it| is_entitled(it, host)))
            {
                return Err(format!("{} has inherited {host}, which no admin gave to its stack", service.spec.name));
            }
        }

        let services = world.state().services.values().filter(|service| !service.removing);
        let routes = Vec::from_iter(services.flat_map(|it| it.served_routes().map(move |route| (it, route))));
        for (one, route) in &routes {
            for (other, held) in
                routes.iter().filter(|(other, held)| other.id != one.id && covers(&held.host, &route.host))
            {
                let is_shared = one.spec.owning_stack() != other.spec.owning_stack();
                let has_deployer = one.confined_to().or(other.confined_to()).is_some();
                if (is_shared && has_deployer) || route.name() == held.name() {
                    return Err(format!("{} and {} both claim {}", one.spec.name, other.spec.name, route.name()));
                }
            }
        }

        for holder in world.state().services.values().filter(|it| !it.removing) {
            for route in holder.yielded.routes.iter().filter(|route| has_succeeded_with(holder, route)) {
                let is_early = |(taker, own): &&(&Service, &RouteSpec)| {
                    own.has_same_name(route) && !has_succeeded_with(taker, route)
                };
                if let Some((taker, _)) = routes.iter().find(is_early) {
                    return Err(format!("{} took over {} before it had succeeded", taker.spec.name, route.name()));
                }
            }
        }
        Ok(())
    }
}

fn has_succeeded_with(service: &Service, route: &RouteSpec) -> bool {
    !service.is_new && service.stable_spec().routes.iter().any(|own| own.has_same_name(route))
}

fn is_entitled(service: &Service, host: &str) -> bool {
    let is_declared = service.spec.routes.iter().any(|route| route.host == host);
    is_declared && !service.spec.labels.contains_key(CONFINED_LABEL) || service.inherited_hosts.contains(host)
}

fn covers(pattern: &str, host: &str) -> bool {
    let label = pattern.strip_prefix('*').and_then(|suffix| host.strip_suffix(suffix));
    pattern == host || label.is_some_and(|label| !label.contains('.'))
}
