//! Allocates VIPs and published ports for services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{
    Endpoint, EndpointMode, IpSubnet, Network, NetworkId, PortRange, PortSpec, Protocol, Service, Task, TaskState, Vip,
};

use super::node_blocks::{fixed_addresses, vip_block};
use crate::scheduling::dirty_set::DirtySet;
use crate::state::{BRIDGE, Command, State};

/// The range for dynamically assigned ports. It starts at the same port as Swarm's default range.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// The addresses and ports that are in use. The `fixed_` sets hold those that users chose explicitly, which take
/// precedence over allocated ones.
struct InUse {
    fixed_addresses: BTreeSet<IpAddr>,
    addresses: BTreeSet<IpAddr>,
    /// The VIPs of named endpoints, by their keys.
    shared: BTreeMap<String, Vec<Vip>>,
    fixed_ports: BTreeSet<(Protocol, u16)>,
    ports: BTreeSet<(Protocol, u16)>,
    /// For each address block, the offset at which to start searching, because no lower address is free. This avoids
    /// rescanning the same addresses for every service.
    search_start: BTreeMap<(NetworkId, IpSubnet), u128>,
}

impl InUse {
    fn from_state(state: &State) -> Self {
        let services = || state.services.values();
        let proxy = state.has_routes().then(|| state.proxy_ports()).into_iter().flat_map(|it| [it.http, it.https]);

        let mut shared: BTreeMap<String, Vec<Vip>> = BTreeMap::new();
        for vip in services().flat_map(|service| &service.endpoint.vips) {
            let Some(key) = &vip.key else { continue };
            shared.entry(key.clone()).or_default().push(vip.clone());
        }

        Self {
            fixed_addresses: fixed_addresses(state).collect(),
            addresses: services().flat_map(|service| &service.endpoint.vips).map(|vip| vip.address).collect(),
            shared,
            fixed_ports: services()
                .filter(|service| service.wants_containers())
                .flat_map(|service| &service.spec.ports)
                .filter_map(port_key)
                .chain(proxy.map(|port| (Protocol::Tcp, port)))
                .collect(),
            ports: services().flat_map(|service| &service.endpoint.ports).filter_map(port_key).collect(),
            search_start: BTreeMap::new(),
        }
    }
}

/// Updates each service's VIPs and published ports to match its spec.
pub fn allocate(state: &State, scope: &DirtySet, commands: &mut Vec<Command>) {
    let mut claimants =
        scope.services_to_allocate(state).filter(|service| !service.removing && may_need_endpoint(service)).peekable();
    if claimants.peek().is_none() {
        return;
    }

    let mut taken = InUse::from_state(state);
    for service in claimants.filter(|service| service.quarantine.is_none()) {
        let _subject = crate::scheduling::crash_site::planning(service);
        let endpoint =
            Endpoint { vips: vips(state, service, &mut taken), ports: published(state, service, &mut taken) };
        if endpoint != service.endpoint {
            commands.push(Command::SetEndpoint {
                service: service.id,
                endpoint,
                expected_version: service.meta.version,
            });
        }
    }
}

/// Returns whether the service has, or may need, a VIP or a published port.
fn may_need_endpoint(service: &Service) -> bool {
    let Service { spec, endpoint, .. } = service;
    let has_ports = !spec.ports.is_empty() || !service.stable_spec().ports.is_empty();
    let is_reachable = has_ports || spec.network.attachments().iter().any(|on| on.network != BRIDGE);
    is_reachable && spec.endpoint_mode != EndpointMode::Container || *endpoint != Endpoint::default()
}

fn port_key(port: &PortSpec) -> Option<(Protocol, u16)> {
    Some((port.protocol, port.published?))
}

/// Returns the keys of the VIPs that the service needs on each network.
fn vip_keys(service: &Service) -> Vec<Option<String>> {
    let mut keys = match service.spec.endpoint_mode {
        EndpointMode::Container => return Vec::new(),
        EndpointMode::Dnsrr => Vec::new(),
        EndpointMode::Vip => vec![None],
    };

    keys.extend(service.active_endpoints().iter().filter_map(|it| it.vip_key(service.spec.stack.as_ref())).map(Some));
    keys
}

fn vips(state: &State, service: &Service, taken: &mut InUse) -> Vec<Vip> {
    let keys = vip_keys(service);
    let networks = service.attachments().filter(|on| on.network != BRIDGE).filter_map(|on| state.network_of(on));
    let families = networks.flat_map(|network| [true, false].map(|is_ipv4| (network, is_ipv4)));

    let mut vips = Vec::new();
    for (network, is_ipv4) in families {
        vips.extend(keys.iter().filter_map(|key| vip(network, is_ipv4, key.as_deref(), service, taken)));
    }
    vips
}

/// Returns the first network on which a new service could not get a VIP, because none is left.
///
/// Returns `None` for a service that has already run, which continues without a VIP. Its name then resolves to its
/// tasks' addresses.
pub fn network_missing_vip<'a>(state: &'a State, service: &Service) -> Option<&'a Network> {
    let needed = vip_keys(service).len();
    let lacks = |network: &&Network| {
        let has = |is_ipv4: bool| {
            let vips = service.endpoint.vips.iter();
            vips.filter(|vip| vip.network == network.id && vip.address.is_ipv4() == is_ipv4).count() >= needed
        };
        [true, false].into_iter().any(|is_ipv4| !has(is_ipv4) && vip_blocks(network, is_ipv4).next().is_some())
    };

    let attachments = service.spec.network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE);
    let lacking = attachments.filter_map(|on| state.network_named(&on.network)).find(lacks)?;
    let is_new = || {
        let slot = state.tasks_of(service.id).next().map(Task::slot_key);
        slot.is_none_or(|slot| state.tasks_in_slot(service.id, slot).all(|task| task.node.is_none()))
    };
    let is_spread = service.spec.placement.node.is_none();
    (is_spread && is_new()).then_some(lacking)
}

/// Returns the network's VIP blocks for one address family.
fn vip_blocks(network: &Network, is_ipv4: bool) -> impl Iterator<Item = IpSubnet> {
    let of_family =
        network.subnets.iter().filter(move |subnet| subnet.is_ipv4() == is_ipv4 && !network.spec.is_shared_link());
    of_family.filter_map(|subnet| vip_block(&network.spec.ipam.range_of(*subnet)))
}

/// Returns the current VIP for this network, address family and key if it is still valid. Otherwise allocates a free
/// one.
fn vip(network: &Network, is_ipv4: bool, key: Option<&str>, service: &Service, taken: &mut InUse) -> Option<Vip> {
    let ipam = &network.spec.ipam;
    let parts = || vip_blocks(network, is_ipv4);
    let is_reserved = |address: IpAddr| ipam.reserved().any(|reserved| reserved == address);
    let stays = |vip: &&Vip| {
        let is_inside = parts().any(|part| part.contains(vip.address)) && !is_reserved(vip.address);
        vip.network == network.id && is_inside && !taken.fixed_addresses.contains(&vip.address)
    };

    let current = match key {
        Some(key) => taken.shared.get(key).into_iter().flatten().find(stays),
        None => service.endpoint.own_vips().find(stays),
    };
    if let Some(vip) = current {
        return Some(vip.clone());
    }

    let address = parts().find_map(|part| free_address(network.id, part, taken, is_reserved))?;
    taken.addresses.insert(address);

    let vip = Vip { network: network.id, address, key: key.map(String::from) };
    if let Some(key) = key {
        taken.shared.entry(key.to_owned()).or_default().push(vip.clone());
    }
    Some(vip)
}

/// Returns the first free address in a VIP block. Offset 0 is skipped because it is the network address.
fn free_address(
    network: NetworkId,
    part: IpSubnet,
    taken: &mut InUse,
    is_reserved: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let InUse { addresses, fixed_addresses, search_start, .. } = taken;
    let is_free = |address: &IpAddr| {
        let is_taken = addresses.contains(address) || fixed_addresses.contains(address);
        !is_taken && !is_reserved(*address)
    };
    let start = search_start.entry((network, part)).or_insert(1);
    let found = (*start..part.size()).find_map(|number| Some((number, part.nth(number).filter(is_free)?)));
    *start = found.map_or(part.size(), |(number, _)| number);
    found.map(|(_, address)| address)
}

/// Returns the service's published ports, allocating dynamic ones as needed. A service without containers releases its
/// ports to other services.
fn published(state: &State, service: &Service, taken: &mut InUse) -> Vec<PortSpec> {
    if service.spec.endpoint_mode == EndpointMode::Container {
        return Vec::new();
    }
    let runs = |task: &Task| task.desired <= TaskState::Running && !task.intent.stopped;
    if !service.wants_containers() || service.create_only && !state.tasks_of(service.id).any(runs) {
        return Vec::new();
    }
    // Only the target and the stable revision reserve a port, so another service may have asked for the others.
    let is_reserved = |port: &PortSpec| port_key(port).is_some_and(|key| taken.fixed_ports.contains(&key));
    let earlier = service.serving_revisions().flat_map(|(_, spec)| &spec.ports);
    let earlier = earlier.filter(|port| service.stable_spec().ports.contains(port) || !is_reserved(port));

    let mut wanted = Vec::from_iter(&service.spec.ports);
    if service.has_unfinished_rollout() {
        for port in earlier {
            if !wanted.iter().any(|known| *known == port || known.conflicts_with(port)) {
                wanted.push(port);
            }
        }
    }
    wanted.retain(|port| !service.yielded.ports.contains(port));

    let mut held: Vec<&PortSpec> = service.endpoint.ports.iter().collect();
    let publish = |port: &PortSpec| {
        if port.published.is_some() {
            return port.clone();
        }

        let stays = |held: &&PortSpec| {
            let is_free = port_key(held).is_some_and(|number| !taken.fixed_ports.contains(&number));
            is_free && PortSpec { published: None, ..(*held).clone() } == *port
        };
        if let Some(index) = held.iter().position(stays) {
            return held.remove(index).clone();
        }

        let is_free = |number: &(Protocol, u16)| !taken.ports.contains(number) && !taken.fixed_ports.contains(number);
        // A deployer's own range was checked against the grants when it was declared.
        let stack = service.confined_to().filter(|_| port.choose_from.is_none());
        let is_closed = |number| stack.is_some_and(|it| state.is_port_granted_elsewhere(it, PortRange::single(number)));
        let range = port.choose_from.map_or(DYNAMIC_PORTS, |range| range.first..=range.last);
        let given = range.map(|number| (port.protocol, number)).find(|key| is_free(key) && !is_closed(key.1));
        taken.ports.extend(given);
        PortSpec { published: given.map(|(_, number)| number), ..port.clone() }
    };
    wanted.into_iter().map(publish).collect()
}
