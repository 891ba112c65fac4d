//! Derives the proxy's configuration from the node's assignments. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::proxy::{ProxyBackend, ProxyConfig, RoutedService};
use model::{Assignments, Attachment, Backend, NodeId, ServiceEndpoint};
use net::peers::assign_zones;

/// Returns the configuration of the proxy on `node`, which reaches other nodes through `ingress_device`.
pub fn proxy_config(assigned: &Assignments, node: NodeId, ingress_device: String) -> ProxyConfig {
    let zones = std::cell::LazyCell::new(|| assign_zones(assigned.peers.keys().copied()));
    let backend = |endpoint: &ServiceEndpoint, backend: &Backend| {
        let address = task_address(endpoint, backend)?;
        let source = match backend.node == node {
            true => None,
            false => Some(zones.get(&backend.node).filter(|_| address.is_ipv4())?.proxy_source()),
        };
        Some(ProxyBackend { task: backend.task, address, source, is_canary: backend.is_canary })
    };
    let service = |endpoint: &ServiceEndpoint| {
        let ready = endpoint.backends.iter().filter(|task| task.accepts_requests());
        RoutedService {
            id: endpoint.service,
            name: endpoint.name.clone(),
            routes: endpoint.routes.clone(),
            backends: ready.filter_map(|task| backend(endpoint, task)).collect(),
            canary: endpoint.canary,
        }
    };
    let mut services = Vec::from_iter(assigned.endpoints.values().filter(|it| !it.routes.is_empty()).map(service));

    // Two services have a route while one hands it over to the other. It goes to one that can answer.
    services.sort_by_key(|service| service.backends.is_empty());
    let mut taken = BTreeSet::new();
    for service in &mut services {
        service.routes.retain(|route| taken.insert(route.name()));
    }

    ProxyConfig { ports: assigned.proxy_ports, ingress_device, services, hosts: assigned.hosts.clone() }
}

/// Returns the configuration for a proxy that starts before a manager has responded. It omits the tasks of other nodes,
/// whose addresses may have been given to other services while this node was down.
pub fn stored_proxy_config(stored: &Assignments, node: NodeId, ingress_device: String) -> ProxyConfig {
    let mut config = proxy_config(stored, node, ingress_device);
    config.services.iter_mut().for_each(|service| service.backends.retain(|backend| backend.source.is_none()));
    config
}

/// Returns the task's first IPv4 address, or else its first IPv6 address, on a network that its host can reach.
fn task_address(endpoint: &ServiceEndpoint, backend: &Backend) -> Option<IpAddr> {
    let is_reachable =
        |on: &&Attachment| !endpoint.networks.iter().any(|it| it.network == on.network && it.bypasses_host);
    backend.attachments.iter().filter(is_reachable).flat_map(|on| &on.addresses).copied().min_by_key(IpAddr::is_ipv6)
}
