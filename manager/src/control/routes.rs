//! Lists the HTTP routes and their status.

use std::collections::BTreeSet;

use api::control::{ListRoutesRequest, ListRoutesResponse, ProxyFailure, ServiceRoutes};
use model::Service;

use crate::state::State;

pub fn list(state: &State, request: ListRoutesRequest) -> ListRoutesResponse {
    let names = BTreeSet::from_iter(request.services);
    let is_listed = |it: &&Service| !it.removing && (names.is_empty() || names.contains(&it.spec.name));
    let services = || state.routed_services().filter(is_listed);
    let hosts: BTreeSet<&String> = services().flat_map(Service::active_routes).map(|route| &route.host).collect();
    let certificate = |host: &String| Some((host.clone(), state.certificate_status(host)?.into()));
    ListRoutesResponse {
        services: services().map(|service| describe(state, service)).collect(),
        ports: Some(state.proxy_ports().into()),
        failures: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(ProxyFailure::of).collect(),
        certificates: hosts.into_iter().filter_map(certificate).collect(),
    }
}

fn describe(state: &State, service: &Service) -> ServiceRoutes {
    let tasks = state.tasks_of(service.id).map(|task| (task, task.node.and_then(|id| state.nodes.get(&id))));
    ServiceRoutes::new(service, tasks)
}
