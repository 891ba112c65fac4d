//! Commands for cluster bootstrap, network allocation, service endpoints and object removal.

use model::{
    AddressPool, Cluster, ClusterId, Endpoint, IpSubnet, Network, NetworkId, NetworkSpec, Node, NodeId, Service,
    ServiceId, ServiceSpec,
};

use super::{ApplyError, Draft, ipam, one_off, releases, removed_replicas, schedules, volumes};
use crate::state::{Event, State, check_version};

/// The default address pool of a standalone node: 2,048 networks of 4,096 addresses each.
const DEFAULT_POOL: ([u8; 4], u8, u8) = ([10, 128, 0, 0], 9, 20);

/// Longest allowed IPv4 subnet prefix. A /29 has 8 addresses: two are reserved, one is for the node, and some are for
/// service VIPs.
const PREFIX_MAX: u8 = 29;

/// Longest allowed IPv6 subnet prefix.
const PREFIX_MAX_V6: u8 = 120;

/// Name of the default network for standalone containers. Each node has a separate instance.
pub const BRIDGE: &str = "bridge";

pub(super) fn bootstrap(draft: &mut Draft, id: ClusterId, bridge: NetworkId) -> Result<(), ApplyError> {
    if let Some(cluster) = &draft.state.cluster {
        return Err(ApplyError::AlreadyExists { kind: "cluster", name: cluster.id.to_string() });
    }
    if let Some(network) = draft.state.network_named(BRIDGE).or_else(|| draft.state.networks.get(&bridge)) {
        return Err(ApplyError::AlreadyExists { kind: "network", name: network.spec.name.clone() });
    }

    let (address, length, prefix) = DEFAULT_POOL;
    let pool = IpSubnet::new(address.into(), length).map(|base| AddressPool { base, prefix });
    draft.state.cluster = Some(Cluster::new(id, draft.new_meta(), pool.into_iter().collect()).into());
    draft.events.insert(Event::Cluster);
    let spec = NetworkSpec { name: BRIDGE.into(), attachable: true, ..NetworkSpec::default() };

    draft.put_network(Network {
        id: bridge,
        meta: draft.new_meta(),
        spec,
        subnets: Vec::new(),
        leases: Default::default(),
        claims: Vec::new(),
    });
    Ok(())
}

pub(super) fn set_subnets(
    draft: &mut Draft,
    id: NetworkId,
    subnets: &[IpSubnet],
    expected_version: u64,
) -> Result<(), ApplyError> {
    let network = draft.network_at_version(id, expected_version)?;
    check_subnets(&draft.state, &network.spec.name, subnets)?;
    if network.subnets != subnets {
        ipam::release_vips(draft, id);
        draft.put_network(Network {
            subnets: subnets.to_vec(),
            leases: Default::default(),
            claims: Vec::new(),
            ..network
        });
    }
    Ok(())
}

/// Checks that the subnets are large enough and overlap neither each other nor any other network in the cluster.
pub(super) fn check_subnets(state: &State, name: &str, subnets: &[IpSubnet]) -> Result<(), ApplyError> {
    let is_small = |subnet: &&IpSubnet| subnet.prefix() > if subnet.is_ipv4() { PREFIX_MAX } else { PREFIX_MAX_V6 };
    if let Some(subnet) = subnets.iter().find(is_small) {
        return Err(ApplyError::SubnetTooSmall { network: name.to_owned(), subnet: *subnet });
    }

    for (index, subnet) in subnets.iter().enumerate() {
        if let Some(other) = subnets[..index].iter().find(|other| other.overlaps(subnet)) {
            let network = name.to_owned();
            let other_subnet = *other;
            return Err(ApplyError::SubnetOverlap { other: network.clone(), network, subnet: *subnet, other_subnet });
        }
    }

    for other in state.networks.values().filter(|other| other.spec.name != name) {
        let overlap = |subnet: &IpSubnet| other.subnets.iter().find(|taken| taken.overlaps(subnet)).copied();
        if let Some((subnet, other_subnet)) = subnets.iter().find_map(|subnet| Some((*subnet, overlap(subnet)?))) {
            let network = name.to_owned();
            let other = other.spec.name.clone();
            return Err(ApplyError::SubnetOverlap { network, subnet, other, other_subnet });
        }
    }
    Ok(())
}

/// Checks that user-specified subnets do not overlap the local subnets of nodes that may run the network's
/// services. If a node gets an overlapping subnet later, the scheduler skips that node.
pub(super) fn check_host_subnets(
    state: &State,
    network: &NetworkSpec,
    services: &[ServiceSpec],
) -> Result<(), ApplyError> {
    let known = state.network_named(&network.name);
    // A macvlan or ipvlan network is expected to share its parent interface's subnet.
    if known.is_some_and(|known| known.spec.subnets == network.subnets) || network.bypasses_host() {
        return Ok(());
    }

    let is_on =
        |spec: &&ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.name && !on.local);
    let on: Vec<&ServiceSpec> = services.iter().filter(is_on).collect();
    let may_run = |node: &Node, spec: &ServiceSpec| {
        spec.placement.node.is_none_or(|pinned| pinned == node.id) && spec.placement.unmet(node).is_none()
    };
    check_node_overlap(state, network, |node| on.iter().any(|spec| may_run(node, spec)))
}

/// Rejects subnets that overlap a local subnet of any node selected by `filter`.
pub(super) fn check_node_overlap(
    state: &State,
    network: &NetworkSpec,
    filter: impl Fn(&Node) -> bool,
) -> Result<(), ApplyError> {
    for node in state.nodes.values().filter(|node| !state.has_left(node)) {
        let found = node.description.overlap(&network.subnets);
        if let Some((subnet, other, holder)) = found.filter(|_| filter(node)) {
            let network = network.name.clone();
            let node = node.name();
            let holder = holder.to_owned();
            return Err(ApplyError::NodeSubnetOverlap { network, subnet, node, other, holder });
        }
    }
    Ok(())
}

pub(super) fn set_lease(
    draft: &mut Draft,
    id: NetworkId,
    node: NodeId,
    blocks: &[IpSubnet],
    expected_version: u64,
) -> Result<(), ApplyError> {
    let not_found = || ApplyError::NotFound { kind: "network", name: id.to_string() };
    let network = draft.state.networks.get(&id).ok_or_else(not_found)?;
    check_version("network", id, network.meta, expected_version, draft.version)?;
    ipam::check_blocks(&draft.state, network, node, blocks)?;
    let is_needed = blocks.is_empty()
        && match network.spec.bypasses_host() && network.spec.config_from.is_none() {
            // Any node gives up its last LAN address if another needs it.
            true => draft.state.has_task_on(network, node),
            false => draft.state.may_hold_lease(network, node),
        };
    // A retry may have put a task on the node since the allocator decided, which leaves the network unchanged.
    if is_needed && network.spec.config_from.is_none() {
        let current_version = draft.state.version;
        return Err(ApplyError::Stale { kind: "network", id: id.to_string(), expected_version, current_version });
    }

    // Take the network instead of copying it, because one entry can set hundreds of its leases.
    let mut network = draft.state.networks.remove(&id).ok_or_else(not_found)?;
    if blocks.is_empty() && !is_needed {
        network.leases.remove(&node);
        // A granted claim is a route to the node, so it must be removed with the node's address blocks.
        network.claims.retain(|claim| claim.node != node);
    } else {
        network.leases.insert(node, blocks.to_vec());
    }
    draft.put_network(network);
    Ok(())
}

pub(crate) fn put_service(draft: &mut Draft, mut service: Service) {
    service.revised_at = match draft.state.services.get(&service.id) {
        Some(before) if before.spec_version == service.spec_version => before.revised_at,
        Some(before) => before.revised_at.max(draft.now),
        None => draft.now,
    };

    service.granted_nodes = draft.state.granted_nodes(&service).to_vec();
    sys::crash::inject("apply", &service.spec.labels);
    let is_changed =
        |before: &Service| before.spec_version != service.spec_version || !before.spec.has_same_settings(&service.spec);
    if service.quarantine.is_some() && draft.state.services.get(&service.id).is_some_and(is_changed) {
        service.quarantine = None;
    }
    service.rebalances &= service.quarantine.is_none();
    service.scaling.is_stopped &= service.spec.autoscale.is_some() && service.spec.mode.slots() == Some(0);

    if service.removing && draft.state.services.get(&service.id).is_some_and(|before| !before.removing) {
        removed_replicas::remember_replicas(draft, &service);
    }

    schedules::sync_schedule(draft, &mut service);
    service.meta = draft.updated_meta(service.meta);
    draft.events.insert(Event::Service(service.id));

    let name = service.spec.name.clone();
    if !service.removing {
        draft.state.former_services.remove(&name);
    }
    draft.state.put_service(service);
    volumes::release_volumes(draft, &name);
}

pub(super) fn set_endpoint(
    draft: &mut Draft,
    id: ServiceId,
    endpoint: &Endpoint,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    ipam::check_vips(&draft.state, &service, endpoint)?;
    put_service(draft, Service { endpoint: endpoint.clone(), ..service });
    Ok(())
}

pub(super) fn remove_service(draft: &mut Draft, id: ServiceId, expected_version: u64) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    if let Some(task) = draft.state.tasks_of(id).next() {
        return Err(ApplyError::AlreadyExists { kind: "task", name: task.name.clone() });
    }
    draft.events.insert(Event::Service(id));
    draft.state.drop_service(id);
    volumes::release_volumes(draft, &service.spec.name);
    if service.spec.is_derived() {
        one_off::unbind_one_off(draft, &service.spec.name);
    }
    if let Some(member) = &service.spec.stack {
        releases::delete_releases_if_empty(draft, &member.stack);
    }
    Ok(())
}

/// Checks that no service uses an object that is about to be removed. Returns [`ApplyError::Stale`] if a service
/// has started to use the object, even though the object itself is unchanged.
pub(super) fn check_unused(
    state: &State,
    kind: &'static str,
    id: impl ToString,
    expected_version: u64,
    uses: impl Fn(&ServiceSpec) -> bool,
) -> Result<(), ApplyError> {
    match state.service_specs().any(uses) {
        true => Err(ApplyError::Stale { kind, id: id.to_string(), expected_version, current_version: state.version }),
        false => Ok(()),
    }
}

pub(super) fn remove_network(draft: &mut Draft, id: NetworkId, expected_version: u64) -> Result<(), ApplyError> {
    let network = draft.network_at_version(id, expected_version)?;
    let uses =
        |spec: &ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.spec.name && !on.local);
    check_unused(&draft.state, "network", id, expected_version, uses)?;
    ipam::release_vips(draft, id);
    draft.events.insert(Event::Network(id));
    draft.state.drop_network(id);
    Ok(())
}
