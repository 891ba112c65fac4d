//! Allocates VIPs and published ports for services.

use std::collections::{BTreeMap, BTreeSet};

use model::{Endpoint, EndpointMode, Network, PortRange, PortSpec, Protocol, Service, Task, TaskState, Vip};

use super::pass::Pass;
use crate::scheduling::address_space::Layout;
use crate::scheduling::dirty_set::DirtySet;
use crate::state::{BRIDGE, Command, State};

/// The range for dynamically assigned ports. It starts at the same port as Swarm's default range.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// The ports that are in use.
struct PortsInUse {
    /// Those that users chose explicitly, which take precedence over allocated ones.
    fixed_ports: BTreeSet<(Protocol, u16)>,
    ports: BTreeSet<(Protocol, u16)>,
}

impl PortsInUse {
    fn from_state(state: &State) -> Self {
        let services = || state.services.values();
        let proxy = state.has_routes().then(|| state.proxy_ports()).into_iter().flat_map(|it| [it.http, it.https]);

        Self {
            fixed_ports: services()
                .filter(|service| service.wants_containers())
                .flat_map(|service| &service.spec.ports)
                .filter_map(port_key)
                .chain(proxy.map(|port| (Protocol::Tcp, port)))
                .collect(),
            ports: services().flat_map(|service| &service.endpoint.ports).filter_map(port_key).collect(),
        }
    }
}

/// The VIPs of named endpoints, by their keys.
type NamedVips = BTreeMap<String, Vec<Vip>>;

fn named_vips(state: &State) -> NamedVips {
    let mut named = NamedVips::new();
    for vip in state.services.values().flat_map(|service| &service.endpoint.vips) {
        let Some(key) = &vip.key else { continue };
        named.entry(key.clone()).or_default().push(vip.clone());
    }
    named
}

/// Updates each service's VIPs and published ports to match its spec.
pub fn allocate<'a>(state: &'a State, scope: &DirtySet, pass: &mut Pass<'a>, commands: &mut Vec<Command>) {
    // These take a pass over all services, and most services need neither.
    let mut ports = None;
    let mut named = None;

    let claimants = scope.services_to_allocate(state).filter(|it| !it.removing && it.quarantine.is_none());
    for service in claimants.filter(|service| may_need_endpoint(service)) {
        let _subject = crate::scheduling::crash_site::planning(service);
        let endpoint =
            Endpoint { vips: vips(state, service, pass, &mut named), ports: published(state, service, &mut ports) };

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

fn vips<'a>(state: &'a State, service: &Service, pass: &mut Pass<'a>, named: &mut Option<NamedVips>) -> Vec<Vip> {
    let keys = vip_keys(service);
    let networks = service.attachments().filter(|on| on.network != BRIDGE).filter_map(|on| state.network_of(on));
    let families = networks.flat_map(|network| [true, false].map(|is_ipv4| (network, is_ipv4)));

    let mut vips = Vec::new();
    for (network, is_ipv4) in families {
        let family = Family { state, network, is_ipv4 };
        for key in &keys {
            let Some(key) = key else {
                vips.extend(family.valid_vip(service.endpoint.own_vips(), pass).or_else(|| family.new_vip(None, pass)));
                continue;
            };

            let known = named.get_or_insert_with(|| named_vips(state)).entry(key.clone()).or_default();
            if let Some(vip) = family.valid_vip(known.iter(), pass) {
                vips.push(vip);
            } else if let Some(vip) = family.new_vip(Some(key), pass) {
                known.push(vip.clone());
                vips.push(vip);
            }
        }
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
        [true, false]
            .into_iter()
            .any(|is_ipv4| !has(is_ipv4) && Family { state, network, is_ipv4 }.layouts().next().is_some())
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

/// One address family of a network.
#[derive(Clone, Copy)]
struct Family<'a> {
    state: &'a State,
    network: &'a Network,
    is_ipv4: bool,
}

impl<'a> Family<'a> {
    /// Returns the subnets that can have VIPs.
    fn layouts(self) -> impl Iterator<Item = Layout<'a>> {
        let all = Layout::all(self.state, self.network);
        all.filter(move |layout| layout.range.is_ipv4() == self.is_ipv4 && layout.vip_block.is_some())
    }

    /// Returns the first of the `current` VIPs that is in this family and can stay.
    fn valid_vip<'v>(self, mut current: impl Iterator<Item = &'v Vip>, pass: &Pass<'_>) -> Option<Vip> {
        let stays = |vip: &&Vip| {
            let is_inside = |layout: Layout<'_>| layout.range.contains(vip.address) && !layout.is_reserved(vip.address);
            vip.network == self.network.id && self.layouts().any(is_inside) && !pass.fixed.contains(&vip.address)
        };
        current.find(stays).cloned()
    }

    fn new_vip(self, key: Option<&String>, pass: &mut Pass<'a>) -> Option<Vip> {
        let address = self.layouts().find_map(|layout| {
            let (space, fixed) = pass.space(layout);
            space.take_vip(fixed)
        })?;
        Some(Vip { network: self.network.id, address, key: key.cloned() })
    }
}

/// Returns the service's published ports, allocating dynamic ones as needed. A service without containers releases its
/// ports to other services.
fn published(state: &State, service: &Service, taken: &mut Option<PortsInUse>) -> Vec<PortSpec> {
    if service.spec.endpoint_mode == EndpointMode::Container {
        return Vec::new();
    }
    let runs = |task: &Task| task.desired <= TaskState::Running && !task.intent.stopped;
    if !service.wants_containers() || service.create_only && !state.tasks_of(service.id).any(runs) {
        return Vec::new();
    }
    if service.spec.ports.is_empty() && service.serving_revisions().all(|(_, spec)| spec.ports.is_empty()) {
        return Vec::new();
    }

    let taken = taken.get_or_insert_with(|| PortsInUse::from_state(state));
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
