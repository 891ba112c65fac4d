//! Lists the HTTP routes and their status.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::{ListRoutesRequest, ListRoutesResponse, ProxyFailure, ServiceRoutes, TlsNode};
use model::Service;

use super::ControlApi;
use crate::state::State;

/// How long a deployment waits for a node that does not respond, but is not down yet.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the proxy of every node has the current routes and tasks, or [`ACK_TIMEOUT`] has passed.
pub async fn wait_for_proxies(api: &ControlApi) {
    let applied = api.acks.wait_until_applied(&api.store, api.store.snapshot().version);
    let _ = tokio::time::timeout(ACK_TIMEOUT, applied).await;
}

pub fn list(state: &State, request: ListRoutesRequest) -> ListRoutesResponse {
    let names = BTreeSet::from_iter(request.services);
    let is_listed = |it: &&Service| !it.removing && (names.is_empty() || names.contains(&it.spec.name));
    let services = || state.routed_services().filter(is_listed);
    let hosts: BTreeSet<&String> = services().flat_map(Service::active_routes).map(|route| &route.host).collect();
    let certificate = |host: &String| Some((host.clone(), state.certificate_status(host)?.into()));
    ListRoutesResponse {
        services: services().map(|service| describe(state, service)).collect(),
        ports: Some(state.proxy_ports().into()),
        edge: Some(state.edge().into()),
        failures: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(ProxyFailure::of).collect(),
        tls_nodes: state.nodes.values().filter(|_| !hosts.is_empty()).filter_map(TlsNode::of).collect(),
        certificates: hosts.into_iter().filter_map(certificate).collect(),
    }
}

fn describe(state: &State, service: &Service) -> ServiceRoutes {
    let tasks = state.tasks_of(service.id).map(|task| (task, task.node.and_then(|id| state.nodes.get(&id))));
    ServiceRoutes::new(service, tasks)
}
