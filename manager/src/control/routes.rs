//! Lists the HTTP routes and their status.

use std::collections::BTreeSet;

use api::control::{ListRoutesRequest, ListRoutesResponse, ProxyFailure, RouteBackend, ServiceRoutes};
use model::{Node, NodeState, Service, Task};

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
        failures: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(failure).collect(),
        certificates: hosts.into_iter().filter_map(certificate).collect(),
    }
}

fn describe(state: &State, service: &Service) -> ServiceRoutes {
    let backend = |task: &Task| {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        let ready =
            task.status.is_serving() && !task.intent.stopped && node.is_some_and(|it| it.state != NodeState::Down);
        RouteBackend { task: task.name.clone(), node: node.map(Node::name).unwrap_or_default(), ready }
    };
    ServiceRoutes {
        name: service.spec.name.clone(),
        stack: service.spec.owning_stack().unwrap_or_default().to_owned(),
        routes: service.active_routes().iter().cloned().map(Into::into).collect(),
        backends: state.tasks_of(service.id).filter(|task| task.is_live()).map(backend).collect(),
    }
}

fn failure(node: &Node) -> Option<ProxyFailure> {
    let reason = &node.description.proxy.error;
    (node.state != NodeState::Down && !reason.is_empty())
        .then(|| ProxyFailure { node: node.name(), reason: reason.clone() })
}
