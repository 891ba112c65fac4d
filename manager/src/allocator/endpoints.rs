//! Allocates VIPs and published ports for services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{Endpoint, EndpointMode, IpSubnet, Network, NetworkId, PortSpec, Protocol, Service, Task, TaskState, Vip};

use super::leases::services_part;
use crate::scope::Scope;
use crate::state::{BRIDGE, Command, State};

/// The range for dynamically assigned ports. It starts at the same port as Swarm's default range.
const PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// Addresses and ports that are in use. Those that users chose explicitly take precedence over allocated ones.
struct Taken {
    fixed_addresses: BTreeSet<IpAddr>,
    addresses: BTreeSet<IpAddr>,
    fixed_ports: BTreeSet<(Protocol, u16)>,
    ports: BTreeSet<(Protocol, u16)>,
    /// For each address block, the offset below which no address is free. It saves each service from rescanning the
    /// addresses of the services before it.
    full: BTreeMap<(NetworkId, IpSubnet), u128>,
}

impl Taken {
    fn of(state: &State) -> Self {
        let services = || state.services.values();
        Self {
            fixed_addresses: fixed_addresses(state).collect(),
            addresses: services().flat_map(|service| &service.endpoint.vips).map(|vip| vip.address).collect(),
            fixed_ports: services()
                .filter(|service| service.wants_containers())
                .flat_map(|service| &service.spec.ports)
                .filter_map(number)
                .collect(),
            ports: services().flat_map(|service| &service.endpoint.ports).filter_map(number).collect(),
            full: BTreeMap::new(),
        }
    }
}

/// Updates each service's VIPs and published ports to match its spec.
pub fn allocate(state: &State, scope: &Scope, commands: &mut Vec<Command>) {
    let mut claimants = scope.claimants(state).filter(|service| !service.removing && may_claim(service)).peekable();
    if claimants.peek().is_none() {
        return;
    }
    let mut taken = Taken::of(state);
    for service in claimants {
        let endpoint =
            Endpoint { vips: vips(state, service, &mut taken), ports: published(state, service, &mut taken) };
        if endpoint != service.endpoint {
            commands.push(Command::SetEndpoint { service: service.id, endpoint, seen: service.meta.version });
        }
    }
}

/// Returns whether the service has, or may need, a VIP or a published port.
fn may_claim(service: &Service) -> bool {
    let Service { spec, endpoint, .. } = service;
    !spec.ports.is_empty() || !spec.network.attachments().is_empty() || *endpoint != Endpoint::default()
}

/// Returns the static addresses that users have chosen for containers.
pub fn fixed_addresses(state: &State) -> impl Iterator<Item = IpAddr> + '_ {
    let attachments = state.services.values().flat_map(|service| service.spec.network.attachments());
    let of_services =
        attachments.flat_map(|attachment| attachment.ipv4_address.into_iter().chain(attachment.ipv6_address));
    of_services.chain(state.claims().map(|claim| claim.address))
}

fn number(port: &PortSpec) -> Option<(Protocol, u16)> {
    Some((port.protocol, port.published?))
}

fn vips(state: &State, service: &Service, taken: &mut Taken) -> Vec<Vip> {
    if service.spec.endpoint_mode == EndpointMode::Dnsrr {
        return Vec::new();
    }
    let networks = service.spec.network.attachments().iter().filter_map(|a| state.network_of(a));
    let families = networks.flat_map(|network| [true, false].map(|four| (network, four)));
    families.filter_map(|(network, four)| vip(network, four, service, taken)).collect()
}

/// Returns the first network that has no VIP left for a service that has never run.
///
/// A service that has already run continues without a VIP. Its name then resolves to its tasks' addresses, as it always
/// does for a single-node Compose service.
pub fn without_address<'a>(state: &'a State, service: &Service) -> Option<&'a Network> {
    let lacks = |network: &&Network| {
        let has = |four: bool| {
            service.endpoint.vips.iter().any(|vip| vip.network == network.id && vip.address.is_ipv4() == four)
        };
        [true, false].into_iter().any(|four| !has(four) && services_parts(network, four).next().is_some())
    };
    let attachments = service.spec.network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE);
    let lacking = attachments.filter_map(|on| state.network_named(&on.network)).find(lacks)?;
    let is_new = || {
        let place = state.tasks_of(service.id).next().map(Task::place);
        place.is_none_or(|place| state.tasks_at(service.id, place).all(|task| task.node.is_none()))
    };
    let is_spread = service.spec.placement.node.is_none();
    (is_spread && service.spec.endpoint_mode == EndpointMode::Vip && is_new()).then_some(lacking)
}

/// Returns the network's VIP blocks for one address family.
fn services_parts(network: &Network, four: bool) -> impl Iterator<Item = IpSubnet> {
    let of_family = network.subnets.iter().filter(move |subnet| subnet.is_ipv4() == four && !network.spec.is_link());
    // Nodes keep blocks that they leased before IPv6 VIPs were introduced.
    let is_ours = move |part: &IpSubnet| four || !network.leases.values().flatten().any(|block| block.overlaps(part));
    of_family.filter_map(|subnet| services_part(&network.spec.ipam.range_of(*subnet))).filter(is_ours)
}

/// Returns the service's current VIP for this network and address family if it is still valid. Otherwise allocates a
/// free one.
fn vip(network: &Network, four: bool, service: &Service, taken: &mut Taken) -> Option<Vip> {
    let ipam = &network.spec.ipam;
    let parts = || services_parts(network, four);
    let is_reserved = |address: IpAddr| ipam.reserved().any(|reserved| reserved == address);
    let stays = |vip: &&Vip| {
        let is_inside = parts().any(|part| part.contains(vip.address)) && !is_reserved(vip.address);
        vip.network == network.id && is_inside && !taken.fixed_addresses.contains(&vip.address)
    };
    if let Some(vip) = service.endpoint.vips.iter().find(stays) {
        return Some(*vip);
    }
    let address = parts().find_map(|part| free_address(network.id, part, taken, is_reserved))?;
    taken.addresses.insert(address);
    Some(Vip { network: network.id, address })
}

/// Returns the first free address in a VIP block. Offset 0 is skipped because it is the network address.
fn free_address(
    network: NetworkId,
    part: IpSubnet,
    taken: &mut Taken,
    is_reserved: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let Taken { addresses, fixed_addresses, full, .. } = taken;
    let is_free = |address: &IpAddr| {
        let is_taken = addresses.contains(address) || fixed_addresses.contains(address);
        !is_taken && !is_reserved(*address)
    };
    let begin = full.entry((network, part)).or_insert(1);
    let found = (*begin..part.size()).find_map(|number| Some((number, part.nth(number).filter(is_free)?)));
    *begin = found.map_or(part.size(), |(number, _)| number);
    found.map(|(_, address)| address)
}

/// Returns the service's published ports, allocating dynamic ones as needed. A service without containers releases its
/// ports to other services.
fn published(state: &State, service: &Service, taken: &mut Taken) -> Vec<PortSpec> {
    let runs = |task: &Task| task.desired <= TaskState::Running && !task.intent.stopped;
    if !service.wants_containers() || service.held && !state.tasks_of(service.id).any(runs) {
        return Vec::new();
    }
    let mut held: Vec<&PortSpec> = service.endpoint.ports.iter().collect();
    let publish = |port: &PortSpec| {
        if port.published.is_some() {
            return port.clone();
        }
        let stays = |held: &&PortSpec| {
            let is_free = number(held).is_some_and(|number| !taken.fixed_ports.contains(&number));
            is_free && PortSpec { published: None, ..(*held).clone() } == *port
        };
        if let Some(index) = held.iter().position(stays) {
            return held.remove(index).clone();
        }
        let is_free = |number: &(Protocol, u16)| !taken.ports.contains(number) && !taken.fixed_ports.contains(number);
        let mut range = port.choose_from.map_or(PORTS, |range| range.first..=range.last);
        let given = range.find(|number| is_free(&(port.protocol, *number))).map(|number| (port.protocol, number));
        taken.ports.extend(given);
        PortSpec { published: given.map(|(_, number)| number), ..port.clone() }
    };
    service.spec.ports.iter().map(publish).collect()
}
