//! The parts of the assignments that configure the HTTP proxy, which runs on every node (ADR 69).

use std::collections::BTreeMap;

use model::proxy::HostCredentials;
use model::{RouteSpec, Service, Task, TaskState};

use crate::state::{State, uses_routing_mesh};

/// Returns the routes that the proxies serve. A service that is being removed has already released its hosts.
pub(super) fn served(service: &Service) -> &[RouteSpec] {
    if service.removing { &[] } else { service.active_routes() }
}

/// Returns whether proxies may be sending requests to the service. This still holds while it is being removed.
pub(super) fn is_routed(service: &Service) -> bool {
    !service.active_routes().is_empty()
}

/// Returns whether every node balances traffic to the service, through an ingress port or its proxy.
pub(super) fn is_balanced_everywhere(service: &Service) -> bool {
    uses_routing_mesh(service) || is_routed(service)
}

/// Computes [`model::Backend::is_unready`]. It is false without routes, so that health changes cause no updates.
pub(super) fn is_unready(state: &State, task: &Task) -> bool {
    let is_ready = task.status.is_serving() && task.desired <= TaskState::Running && !task.intent.stopped;
    task.spec.has_own_endpoint && !is_ready && state.services.get(&task.service).is_some_and(is_routed)
}

/// Returns the credentials of those `hosts` that have a route.
pub(super) fn credentials<'a>(
    state: &State,
    hosts: impl Iterator<Item = &'a str>,
) -> BTreeMap<String, HostCredentials> {
    let routed = hosts.filter(|host| state.routes_of_host(host).next().is_some());
    routed.map(|host| (host.to_owned(), state.host_credentials(host))).collect()
}
