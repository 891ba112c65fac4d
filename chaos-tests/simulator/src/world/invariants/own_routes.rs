//! A request reaches a task only through a route or a published port of that task's revision, with its target port and
//! its access rules.

use model::{Backend, RouteSpec, ServiceEndpoint, ServiceSpec};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct OwnRoutes;

impl Invariant for OwnRoutes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Dispatched(node) = observation else { return Ok(()) };
        let Some(session) = world.manager.sessions.get(node) else { return Ok(()) };

        for endpoint in session.sent.endpoints.values().filter(|it| !it.routes.is_empty() || !it.ports.is_empty()) {
            let service = world.state().services.get(&endpoint.service);
            let Some(service) = service.filter(|it| it.spec.is_swarm()) else { continue };

            for backend in endpoint.backends.iter().filter(|it| it.accepts_requests()) {
                // After a restore, tasks can have unknown revisions.
                let own = world.state().tasks.get(&backend.task).and_then(|task| service.revision(task.spec_version));
                if let Some(foreign) = own.and_then(|own| foreign_traffic(endpoint, backend, own)) {
                    return Err(format!("{} gets {foreign}, which its revision has not declared", backend.name));
                }
            }
        }
        Ok(())
    }
}

/// Returns the routes through which a proxy that has `endpoint` sends requests to `backend`.
pub fn routes_to<'a>(
    endpoint: &'a ServiceEndpoint,
    backend: &Backend,
) -> impl Iterator<Item = &'a RouteSpec> + use<'a> {
    let listed = endpoint.revisions.iter().find(|it| it.spec_version == backend.spec_version);
    let routes = listed.or(endpoint.revisions.first()).map_or(&endpoint.routes, |revision| &revision.routes);
    routes.iter().filter(|route| !endpoint.route_state.yielded.contains(&route.name()))
}

/// Describes a route or port that leads to `backend`, and that its `own` revision lacks.
fn foreign_traffic(endpoint: &ServiceEndpoint, backend: &Backend, own: &ServiceSpec) -> Option<String> {
    if let Some(route) = routes_to(endpoint, backend).find(|route| !own.routes.contains(route)) {
        return Some(format!("the route {} to port {}", route.name(), route.target));
    }

    let mut targets = endpoint.ports.iter().filter_map(|port| endpoint.published_target(backend, port));
    targets.find(|target| own.ports.iter().all(|port| port.target != *target)).map(|target| format!("port {target}"))
}
