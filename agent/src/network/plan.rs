//! Computes the node's network plan from assignments and running containers. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use model::{
    Assignments, Backend, ContainerId, NetworkAssignment, NetworkDriver, NetworkId, NodeId, PortSpec, Protocol,
    PublishMode, ServiceEndpoint, WireGuardEndpoint, addresses_conflict,
};
use net::peers::{Ingress, Mesh, Peer, assign_zones};
use net::plan::{
    AttachmentPlan, Family, HiddenAddresses, HostAccess, IngressPlan, MAX_BACKENDS, MeshPlan, NetworkPlan, NodePlan,
    PortPlan, ProxyPlan, VipPlan,
};

use super::inputs::{Inputs, Sandbox, SandboxAttachment, Sandboxes, address_on, backend_filter};
use crate::revisions;

/// Returns the networks that should exist on the node. As in Docker, the default network exists even without
/// containers, because its gateway is a well-known address of the host.
pub fn networks(inputs: &Inputs<'_>) -> Vec<NetworkPlan> {
    inputs.networks().filter_map(|network| network.plan()).collect()
}

/// Computes the node's full network plan.
pub fn plan(inputs: &Inputs<'_>) -> NodePlan {
    let mut plan = NodePlan { firewall: inputs.assigned.firewall.clone(), ..NodePlan::empty(inputs.key.clone()) };
    plan.networks = networks(inputs);
    plan.mesh = plan_mesh(&plan, inputs);
    if let Some(MeshPlan { remote_prefixes, .. }) = &plan.mesh {
        let mtu = inputs.mtu();
        let overlays = plan.networks.iter_mut().filter(|network| remote_prefixes.contains_key(&network.id));
        overlays.for_each(|network| network.mtu = Some(network.mtu.map_or(mtu, |own| own.min(mtu))));
    }

    for (id, active) in inputs.sandboxes.iter().filter(|(_, active)| active.ready) {
        attach(&mut plan, inputs, *id, active);
    }

    plan_vips(&mut plan, inputs);
    super::endpoints::plan_vips(&mut plan, inputs);
    plan_ports(&mut plan, inputs);
    plan.proxy = plan_proxy(&plan, inputs);
    plan.hidden = hidden_addresses(inputs);
    for endpoint in inputs.assigned.endpoints.values() {
        let serves = backend_filter(endpoint, inputs.node);
        for backend in &endpoint.backends {
            let addresses = || backend.attachments.iter().flat_map(|on| on.addresses.iter().copied());
            plan.running.extend(addresses());
            plan.draining.extend(addresses().filter(|_| !serves(backend)));
        }
    }

    // Do not treat an address as lost if it is in use again: a lost task's static address may already belong to its
    // replacement.
    let is_here = |address: &IpAddr| plan.attachments.iter().any(|on| on.addresses.contains(address));
    let lost = inputs.assigned.endpoints.values().flat_map(|endpoint| endpoint.orphaned_addresses.iter().copied());
    plan.orphaned_addresses = lost.filter(|address| !plan.running.contains(address) && !is_here(address)).collect();
    plan
}

/// Hides from each stale peer the addresses that containers got after it went down.
pub(super) fn hidden_addresses(inputs: &Inputs<'_>) -> Vec<HiddenAddresses> {
    let mut groups: BTreeMap<BTreeSet<IpAddr>, BTreeSet<NodeId>> = BTreeMap::new();
    for (node, peer) in &inputs.assigned.peers {
        let Some(stale_since) = peer.stale_since else { continue };

        let newer = inputs.sandboxes.values().filter(|active| active.address_version >= stale_since);
        // Other nodes reach a standalone container only on a swarm network.
        let reachable = newer.flat_map(|active| {
            let attachments = active.attachments.iter();
            attachments.filter(|on| active.service.is_some() || inputs.assigned.networks.contains_key(&on.network))
        });
        let addresses: BTreeSet<IpAddr> = reachable.flat_map(|on| &on.addresses).copied().collect();

        if !addresses.is_empty() {
            groups.entry(addresses).or_default().insert(*node);
        }
    }

    groups.into_iter().map(|(addresses, peers)| HiddenAddresses { addresses, peers }).collect()
}

/// Plans the HTTP proxy's traffic. A container is a target for as long as it runs, because other nodes may receive
/// their assignments before or after this node.
fn plan_proxy(plan: &NodePlan, inputs: &Inputs<'_>) -> Option<ProxyPlan> {
    let Assignments { endpoints, proxy_ports, .. } = inputs.assigned;
    if endpoints.values().all(|endpoint| endpoint.routes.is_empty()) {
        return None;
    }

    let is_host_routed = |on: &&SandboxAttachment| plan.network(on.network).is_some_and(NetworkPlan::is_host_routed);
    let mut targets = BTreeSet::new();
    for active in inputs.sandboxes.values().filter(|active| active.ready) {
        for port in route_targets(active, inputs) {
            let addresses = active.attachments.iter().filter(is_host_routed).filter_map(|on| on.address(Family::V4));
            targets.extend(addresses.map(|address| SocketAddr::new(address, port)));
        }
    }
    Some(ProxyPlan { ports: [proxy_ports.http, proxy_ports.https].into(), https_port: proxy_ports.https, targets })
}

/// Returns the container's ports that are the targets of its service's routes.
pub(super) fn route_targets(active: &Sandbox, inputs: &Inputs<'_>) -> BTreeSet<u16> {
    let service = active.service.and_then(|service| inputs.assigned.endpoints.get(&service));
    service.map(ServiceEndpoint::route_targets).unwrap_or_default()
}

/// Plans the WireGuard mesh. Returns `None` if the node is not in a cluster.
fn plan_mesh(plan: &NodePlan, inputs: &Inputs<'_>) -> Option<MeshPlan> {
    let port = inputs.assigned.data_path_port?;
    let routed =
        |network: &&NetworkAssignment| plan.network(network.id).is_some_and(|plan| plan.link == NetworkDriver::Routed);
    let overlays = || inputs.assigned_networks().filter(routed);
    let zones = assign_zones(inputs.assigned.peers.keys().copied());
    let peer = |(node, end): (&NodeId, &WireGuardEndpoint)| Peer {
        node: *node,
        key: end.key,
        endpoint: end.endpoint(),
        prefixes: overlays().filter_map(|network| network.remote_prefixes.get(node)).flatten().copied().collect(),
        zone: zones.get(node).copied().unwrap_or_default(),
    };

    let peers = inputs.assigned.peers.iter().map(peer).collect();
    let remote_prefixes = |network: &NetworkAssignment| {
        let parts: Vec<_> = network.remote_prefixes.values().flatten().copied().collect();
        (!parts.is_empty()).then_some((network.id, parts))
    };
    let ingress = Some(Ingress { device: inputs.key.ingress_device(), node: inputs.node });
    let mesh = Mesh { device: inputs.key.mesh_device(), port, mtu: inputs.mtu(), peers, ingress };

    Some(MeshPlan {
        mesh,
        remote_prefixes: overlays().filter_map(remote_prefixes).collect(),
        ingress: IngressPlan::default(),
    })
}

pub(super) fn attach(plan: &mut NodePlan, inputs: &Inputs<'_>, id: ContainerId, active: &Sandbox) {
    let known: Vec<_> = active.attachments.iter().filter(|on| plan.network(on.network).is_some()).collect();
    let default_route = |family| {
        let has_egress = |on: &SandboxAttachment| on.address(family).is_some() && !inputs.is_internal(on.network);
        let preferred = known.iter().position(|on| on.takes_default_route && has_egress(on));
        preferred.or_else(|| known.iter().position(|on| has_egress(on)))
    };
    let default_routes = Family::ALL.map(|family| (family, default_route(family)));
    for (index, on) in known.iter().enumerate() {
        plan.attachments.push(AttachmentPlan {
            container: id,
            netns: active.netns.clone(),
            network: on.network,
            interface: on.interface.clone(),
            addresses: on.addresses.clone(),
            mac: Some(on.mac.octets()),
            link_local: on.link_local.clone(),
            sysctls: on.sysctls.clone(),
            default_route_families: default_routes
                .iter()
                .filter(|(_, at)| *at == Some(index))
                .map(|(family, _)| *family)
                .collect(),
            host_access: HostAccess { services: active.confined_to.is_none(), ..active.host_access.clone() },
            hairpin: !active.ports.is_empty() || publishes(active, inputs),
            is_confined: active.confined_to.is_some() && on.network == inputs.bridge.id,
        });
    }
}

/// Returns whether the container is a task of a service with published ports.
fn publishes(active: &Sandbox, inputs: &Inputs<'_>) -> bool {
    active.service.and_then(|service| inputs.assigned.endpoints.get(&service)).is_some_and(|of| !of.ports.is_empty())
}

fn plan_vips(plan: &mut NodePlan, inputs: &Inputs<'_>) {
    for endpoint in inputs.assigned.endpoints.values() {
        let serves = backend_filter(endpoint, inputs.node);
        let served: Vec<_> = endpoint.networks.iter().filter(|on| plan.network(on.network).is_some()).collect();
        for on in served {
            for &address in &on.vips {
                let of_family = |backend| address_on(backend, on.network, Family::of(address));
                let backends = endpoint.backends.iter().filter(|backend| serves(backend)).filter_map(of_family);
                let backends = backends.take(MAX_BACKENDS).collect();
                let affinity = endpoint.balancing.affinity;
                plan.vips.push(VipPlan { network: on.network, address, backends, ports: Vec::new(), affinity });
            }
        }
    }
}

/// The protocol, host port and host address of a published port.
pub type PortKey = (Protocol, u16, Option<IpAddr>);

fn port_key(port: &PortSpec) -> Option<PortKey> {
    Some((port.protocol, port.published?, port.host_ip))
}

/// Returns the ports that containers on this node publish for themselves, each with the container's name.
pub fn standalone_port_owners<'a>(inputs: &Inputs<'a>) -> BTreeMap<PortKey, &'a str> {
    let keys = |active: &'a Arc<Sandbox>| {
        active.ports.iter().filter_map(port_key).map(|key| (key, active.name.as_str())).collect::<Vec<_>>()
    };
    inputs.sandboxes.values().filter(|active| active.ready).flat_map(keys).collect()
}

/// Returns the name of the standalone container, if any, whose published port conflicts with `port`.
pub fn conflicting_container<'a>(own: &BTreeMap<PortKey, &'a str>, port: &PortSpec) -> Option<&'a str> {
    let (protocol, published, host_ip) = port_key(port)?;
    let from = own.range((protocol, published, None)..);
    let mut same = from.take_while(|((p, n, _), _)| (*p, *n) == (protocol, published));
    same.find(|((_, _, address), _)| addresses_conflict(*address, host_ip)).map(|(_, name)| *name)
}

/// Returns the ports that services publish on this node, each with its service. These are all ingress ports, plus the
/// host-mode ports of services with a task here.
pub fn service_ports<'a>(
    assigned: &'a Assignments,
    active: &Sandboxes,
    node: NodeId,
) -> impl Iterator<Item = (&'a ServiceEndpoint, &'a PortSpec)> + use<'a> {
    let here: BTreeSet<_> = active.values().filter_map(|active| active.service).collect();
    let is_here = move |service: &ServiceEndpoint| {
        here.contains(&service.service) || service.backends.iter().any(|backend| backend.node == node)
    };
    let all = assigned.endpoints.values().flat_map(|service| service.ports.iter().map(move |port| (service, port)));
    all.filter(move |(service, port)| port.mode == PublishMode::Ingress || is_here(service))
}

/// Returns the destinations of a published port, one for each address family that it is published on. A port on an IPv6
/// address falls back to the container's IPv4 address if the container has no IPv6 address.
fn targets(port: &PortSpec, address: impl Fn(Family) -> Option<IpAddr>) -> Vec<SocketAddr> {
    let four = address(Family::V4);
    let six = address(Family::V6);
    let addresses = match port.host_ip {
        None => [four, six],
        Some(IpAddr::V4(_)) => [four, None],
        Some(IpAddr::V6(_)) => [six.or(four), None],
    };
    addresses.into_iter().flatten().map(|address| SocketAddr::new(address, port.target)).collect()
}

/// Returns a port plan without backends.
fn empty_port_plan((protocol, published, host_ip): PortKey) -> PortPlan {
    PortPlan { protocol, published, host_ip, backends: Vec::new(), snat: false, affinity: false }
}

/// Returns the [`targets`] of a port on a local container, preferring the first network with external access. As in
/// Docker, no port is forwarded into an internal bridge network.
fn local_targets(active: &Sandbox, port: &PortSpec, plan: &NodePlan, inputs: &Inputs<'_>) -> Vec<SocketAddr> {
    targets(port, |family| {
        let is_exposed = |network: &NetworkPlan| network.is_host_routed() && !(network.is_bridge() && network.internal);
        let meets_host = |on: &&SandboxAttachment| plan.network(on.network).is_some_and(is_exposed);
        let on = || active.attachments.iter().filter(meets_host).filter(move |on| on.address(family).is_some());
        on().find(|on| !inputs.is_internal(on.network)).or_else(|| on().next())?.address(family)
    })
}

/// Plans the ports that containers publish for themselves.
pub(super) fn standalone_ports(plan: &NodePlan, inputs: &Inputs<'_>) -> BTreeMap<PortKey, PortPlan> {
    let mut published = BTreeMap::new();
    for active in inputs.sandboxes.values().filter(|active| active.ready) {
        let service = active.service.and_then(|service| inputs.assigned.endpoints.get(&service));
        for port in &active.ports {
            let Some(key) = port_key(port) else { continue };
            let port_plan = published.entry(key).or_insert_with(|| empty_port_plan(key));
            port_plan.backends.extend(local_targets(active, port, plan, inputs));
            port_plan.snat |= port.snat;
            port_plan.affinity |= service.is_some_and(|service| service.balancing.affinity);
        }
    }
    published
}

/// Returns whether a task of the service is connected to a network on this node. A task that is still starting counts,
/// so that its start fails if a host-mode port is in use.
fn has_local_task(endpoint: &ServiceEndpoint, inputs: &Inputs<'_>) -> bool {
    let mut tasks = inputs.sandboxes.values().filter(|active| active.service == Some(endpoint.service));
    endpoint.backends.iter().any(|backend| backend.node == inputs.node && !backend.attachments.is_empty())
        || tasks.any(|active| active.ready && !active.attachments.is_empty())
}

fn plan_ports(plan: &mut NodePlan, inputs: &Inputs<'_>) {
    let mut published = standalone_ports(plan, inputs);
    let mut ingress_plan = IngressPlan::default();
    for active in inputs.sandboxes.values().filter(|active| active.ready) {
        // Accept routing mesh traffic for as long as the container runs, because other nodes may receive their
        // assignments before or after this node.
        let Some(service) = active.service.and_then(|service| inputs.assigned.endpoints.get(&service)) else {
            continue;
        };
        for port in service.ports.iter().filter(|port| port.mode == PublishMode::Ingress && plan.mesh.is_some()) {
            let addresses = local_targets(active, port, plan, inputs);
            for target in revisions::all_targets(service, port) {
                ingress_plan.local_backends.extend(addresses.iter().map(|at| (at.ip(), port.protocol, target)));
            }
        }
    }

    let own = standalone_port_owners(inputs);
    for endpoint in inputs.assigned.endpoints.values() {
        let serves = backend_filter(endpoint, inputs.node);
        for port in &endpoint.ports {
            let Some(key) = port_key(port).filter(|_| conflicting_container(&own, port).is_none()) else { continue };
            if port.mode == PublishMode::Host && !has_local_task(endpoint, inputs) {
                continue;
            }
            let port_plan = published.entry(key).or_insert_with(|| empty_port_plan(key));
            (port_plan.snat, port_plan.affinity) =
                (port_plan.snat || port.snat, port_plan.affinity || endpoint.balancing.affinity);
            for backend in &endpoint.backends {
                let backend = (backend, serves(backend));
                port_plan.backends.extend(backend_targets(endpoint, port, backend, plan, inputs, &mut ingress_plan));
            }
        }
    }

    if let Some(mesh) = &mut plan.mesh {
        mesh.ingress = ingress_plan;
    }

    plan.ports = published.into_values().collect();
    plan.ports.iter_mut().for_each(|port| port.backends.truncate(MAX_BACKENDS));
}

/// Returns the addresses to which a service port forwards for one task, local or remote. Empty if the task does not
/// accept traffic, or its revision lacks the port. Also records remote addresses in `ingress_plan` for the routing
/// mesh.
fn backend_targets(
    endpoint: &ServiceEndpoint,
    port: &PortSpec,
    (backend, serves): (&Backend, bool),
    plan: &NodePlan,
    inputs: &Inputs<'_>,
    ingress_plan: &mut IngressPlan,
) -> Vec<SocketAddr> {
    let Some(target) = endpoint.published_target(backend, port) else { return Vec::new() };
    let mut found = targets(port, |family| backend_address(endpoint, backend, inputs, family));
    found.iter_mut().for_each(|at| at.set_port(target));
    if backend.node == inputs.node {
        return if serves { found } else { Vec::new() };
    }

    let peer = plan.mesh.iter().flat_map(|mesh| &mesh.mesh.peers).find(|peer| peer.node == backend.node);
    let Some(peer) = peer.filter(|_| port.mode == PublishMode::Ingress) else { return Vec::new() };
    // For an IPv6-only port, netd proxies to IPv4 addresses. Drop IPv4 addresses whose network is not on this node,
    // because connections to them would leave through the default route.
    let subnets = || plan.networks.iter().flat_map(|network| &network.subnets);
    let is_ipv6_port = port.host_ip.is_some_and(|address| address.is_ipv6());
    found.retain(|at| !is_ipv6_port || at.is_ipv6() || subnets().any(|side| side.subnet.contains(at.ip())));

    // Existing connections to the task keep working while it drains.
    for at in &found {
        let forwarded = port.published.map(|published| (port.protocol, published, peer.zone));
        ingress_plan.remote_backends.entry(at.ip()).or_default().extend(forwarded);
    }
    if serves { found } else { Vec::new() }
}

/// Returns the task address of `family` that published ports forward to, preferring the first network with external
/// access.
fn backend_address(
    endpoint: &ServiceEndpoint,
    backend: &Backend,
    inputs: &Inputs<'_>,
    family: Family,
) -> Option<IpAddr> {
    let known = |id| endpoint.networks.iter().find(|on| on.network == id);
    let is_here = backend.node == inputs.node;
    let meets_host = |id: &NetworkId| {
        let served = || !is_here || inputs.network_plan(*id).is_some_and(|network| network.is_host_routed());
        !known(*id).is_some_and(|on| on.bypasses_host) && served()
    };
    let networks = || {
        let all = backend.attachments.iter().map(|attachment| attachment.network).filter(meets_host);
        all.filter(|id| address_on(backend, *id, family).is_some())
    };
    let is_internal = |id: &NetworkId| known(*id).is_some_and(|on| on.internal) || inputs.is_internal(*id);
    let network = networks().find(|id| !is_internal(id)).or_else(|| networks().next())?;
    address_on(backend, network, family)
}
