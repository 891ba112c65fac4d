//! The addresses, ports and routes at which services are reachable.

use std::net::{IpAddr, SocketAddr};

use model::{NetworkId, PortSpec, Protocol, PublishMode, RouteSpec, Service};
use serde::Serialize;

use crate::cluster::Snapshot;

/// The number of endpoints that fit into a table cell.
const LISTED: usize = 2;

/// The first routes and published ports of some services, and how many there are in total.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Endpoints {
    /// The first few routes and published ports.
    endpoints: Vec<String>,
    endpoint_count: usize,
}

impl Endpoints {
    /// Summarizes the endpoints of `services`, routes first.
    pub fn of(services: &[&Service]) -> Self {
        let routes = || services.iter().flat_map(|service| service.served_routes());
        let published = || services.iter().flat_map(|service| ports(service)).filter_map(published_name);
        let names = routes().map(RouteSpec::name).chain(published());
        Self { endpoints: names.take(LISTED).collect(), endpoint_count: routes().count() + published().count() }
    }
}

/// Names a published port, with its address unless it listens on all.
fn published_name(port: &PortSpec) -> Option<String> {
    let number = port.published?;
    Some(match port.host_ip.filter(|address| !address.is_unspecified()) {
        Some(address) => format!("{}/{}", SocketAddr::new(address, number), port.protocol),
        None => format!("{number}/{}", port.protocol),
    })
}

/// An address on a network. The managers do not know the names of node-local networks.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Address {
    network: Option<String>,
    address: IpAddr,
}

impl Address {
    /// Pairs an address with the name of its network.
    pub fn new(snapshot: &Snapshot, network: NetworkId, address: IpAddr) -> Self {
        Self { network: snapshot.networks.get(&network).map(|network| network.spec.name.clone()), address }
    }
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct Port {
    host_ip: Option<IpAddr>,
    published: Option<u16>,
    target: u16,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    protocol: Protocol,
    /// Whether every node accepts connections, rather than only the nodes of the tasks.
    ingress: bool,
    /// Whether a node accepts connections only from itself.
    loopback: bool,
}

impl Port {
    pub fn list(service: &Service) -> Vec<Self> {
        let is_balanced = service.spec.container_ports().is_none();
        let port = |&PortSpec { host_ip, published, target, protocol, mode, .. }: &PortSpec| Self {
            host_ip,
            published,
            target,
            protocol,
            ingress: is_balanced && mode == PublishMode::Ingress,
            loopback: host_ip.is_some_and(|address| address.is_loopback()),
        };
        ports(service).iter().map(port).collect()
    }
}

/// Returns the allocated ports, or the declared ones if the managers have allocated none.
fn ports(service: &Service) -> &[PortSpec] {
    if service.endpoint.ports.is_empty() { &service.spec.ports } else { &service.endpoint.ports }
}
