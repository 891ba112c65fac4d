//! Combines the assignments of the swarm with those of the node's Compose projects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::route_lookup::find_route;
use model::{Assignments, Backend, EndpointMode, NodeId, RouteSpec, RouteState, ServiceEndpoint};

/// Returns whether the endpoint is that of a project's service.
pub fn is_of_project(endpoint: &ServiceEndpoint) -> bool {
    endpoint.mode == EndpointMode::Container
}

/// Returns whether an admin has declared or granted the host of `route`. No other route affects a project.
pub fn is_authorized(endpoint: &ServiceEndpoint, route: &RouteSpec) -> bool {
    !endpoint.route_state.ungranted_hosts.contains(&route.host)
}

/// Returns whether another service has the requests of `route`.
pub fn is_yielded(state: &RouteState, route: &RouteSpec) -> bool {
    !state.yielded.is_empty() && state.yielded.contains(&route.name())
}

/// Returns the routes whose requests no other service has.
pub fn served_routes(endpoint: &ServiceEndpoint) -> impl Iterator<Item = &RouteSpec> {
    endpoint.routes.iter().filter(|route| !is_yielded(&endpoint.route_state, route))
}

pub(super) fn open_routes(endpoint: &ServiceEndpoint) -> impl Iterator<Item = &RouteSpec> {
    served_routes(endpoint).filter(|route| !route.is_closed())
}

/// Returns the routes that can take a host from a project.
fn authorized_routes(endpoint: &ServiceEndpoint) -> impl Iterator<Item = &RouteSpec> {
    open_routes(endpoint).filter(|route| is_authorized(endpoint, route))
}

fn has_projects(assigned: &Assignments) -> bool {
    assigned.endpoints.values().any(is_of_project) || assigned.tasks.values().any(|task| task.is_compose_container())
}

fn served_hosts(endpoint: &ServiceEndpoint) -> impl Iterator<Item = &String> {
    let state = &endpoint.route_state;
    let can_answer =
        state.holds_requests || state.maintenance.is_some() || endpoint.backends.iter().any(Backend::accepts_requests);
    authorized_routes(endpoint).filter(move |route| can_answer || route.redirect.is_some()).map(|route| &route.host)
}

/// Returns `swarm` with exactly the projects that `local` has. `node` is this node's ID in the swarm, which the project
/// manager does not know. A project loses a host while an authorized route of the swarm answers for it. An outage
/// of its service returns no path to the project that only the swarm protects.
pub fn with_projects(swarm: &Arc<Assignments>, local: &Arc<Assignments>, node: NodeId) -> Arc<Assignments> {
    if Arc::ptr_eq(swarm, local) || !has_projects(swarm) && !has_projects(local) {
        return swarm.clone();
    }

    let mut all = Assignments::clone(swarm);
    all.tasks.retain(|_, task| !task.is_compose_container());
    all.endpoints.retain(|_, endpoint| !is_of_project(endpoint));

    for task in local.tasks.values().filter(|task| task.is_compose_container()) {
        let secrets = task.spec.secret_files().filter_map(|file| file.id);
        all.secrets.extend(secrets.filter_map(|id| Some((id, local.secrets.get(&id)?.clone()))));

        let configs = task.spec.config_files().filter_map(|file| file.id);
        all.configs.extend(configs.filter_map(|id| Some((id, local.configs.get(&id)?.clone()))));

        all.tasks.insert(task.id, task.clone());
    }

    let taken = BTreeSet::from_iter(all.endpoints.values().flat_map(served_hosts).cloned());

    // A path counts as protected if any revision protects it.
    let mut of_swarm = BTreeMap::new();
    for route in all.endpoints.values().flat_map(authorized_routes) {
        if route.is_protected() || !of_swarm.contains_key(&route.name()) {
            of_swarm.insert(route.name(), route.clone());
        }
    }
    let is_protected =
        |own: &RouteSpec| find_route(&of_swarm, &own.name()).is_some_and(|it| it.host == own.host && it.is_protected());

    for mut endpoint in local.endpoints.values().filter(|endpoint| is_of_project(endpoint)).cloned() {
        endpoint.backends.iter_mut().for_each(|backend| backend.node = node);
        endpoint.routes.retain(|route| !taken.contains(&route.host) && (route.is_protected() || !is_protected(route)));

        let hosts = endpoint.routes.iter().filter_map(|route| local.hosts.get_key_value(&route.host));
        all.hosts.extend(hosts.map(|(host, credentials)| (host.clone(), credentials.clone())));
        all.endpoints.insert(endpoint.service, endpoint);
    }
    Arc::new(all)
}
