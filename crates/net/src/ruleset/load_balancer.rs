//! The maps and DNAT rules that balance new connections to VIPs and published ports across backends. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use model::Protocol;

use super::parts::{map, rule};
use super::ports::{PortSets, port_key, port_key_shape};
use super::{Action, Datum, Field, Match, Rule, Ruleset, Set, Type};
use crate::plan::{Family, NodePlan, PortPlan, SizeClass, fill_slots, update_slots};

/// Appends the load balancer maps of each size class in use to `sets`, and returns the DNAT rules that use them.
///
/// Ports bound to one host address take precedence over ports on all addresses.
pub(super) fn balancer_sets(
    family: Family,
    previous: Option<&Ruleset>,
    plan: &NodePlan,
    sets: &mut Vec<Set>,
) -> Vec<Rule> {
    let mut rules = Vec::new();
    for selector in SlotSelector::all() {
        let (ports, rule) = vip_port_map(family, previous, plan, selector);
        if !ports.elements.is_empty() {
            sets.push(ports);
            rules.push(rule);
        }
    }

    for selector in SlotSelector::all() {
        let of_family = plan.vips.iter().filter(|vip| Family::of(vip.address) == family);
        let vips = of_family.filter(|vip| selector.applies_to(vip.backends.len(), vip.affinity));
        let name = selector.map_name("vips");
        let before = previous.and_then(|ruleset| ruleset.set(&name));
        let entries = vips.flat_map(|vip| {
            let value = |backend: &IpAddr| vec![Datum::Address(*backend)];
            balancer_entries(before, vec![Datum::Address(vip.address)], &vip.backends, selector, value)
        });
        let vips = map(&name, &[Type::Address, selector.slot_type()], &[Type::Address], entries);

        if !vips.elements.is_empty() {
            let fields = vec![Field::Destination, selector.field()];
            rules.push(rule("virtual addresses", vec![], Action::Dnat { fields, map: name, port: false }));
            sets.push(vips);
        }
    }

    for (bound, name) in [(true, "ports_at"), (false, "ports")] {
        for selector in SlotSelector::all() {
            let name = selector.map_name(name);
            let before = previous.and_then(|ruleset| ruleset.set(&name));
            let (ports, rule) = port_map(family, before, plan, bound, &name, selector);
            if !ports.elements.is_empty() {
                sets.push(ports);
                rules.push(rule);
            }
        }
    }
    rules
}

/// Returns whether `name` is one of the maps of [`balancer_sets`].
pub(crate) fn is_balancer_map(name: &str) -> bool {
    SlotSelector::all()
        .any(|selector| ["vips", "vip_ports", "ports_at", "ports"].iter().any(|what| selector.map_name(what) == name))
}

/// How a new connection's slot is chosen, and the size of the slot table.
#[derive(Clone, Copy)]
struct SlotSelector {
    class: SizeClass,
    /// Whether the slot is hashed from the client's address instead of chosen at random.
    affinity: bool,
}

impl SlotSelector {
    fn all() -> impl Iterator<Item = Self> {
        let of = |affinity| SizeClass::ALL.into_iter().map(move |class| Self { class, affinity });
        [false, true].into_iter().flat_map(of)
    }

    fn applies_to(self, backends: usize, affinity: bool) -> bool {
        backends > 0 && (SizeClass::for_backends(backends), affinity) == (self.class, self.affinity)
    }

    fn map_name(self, what: &str) -> String {
        format!("{}{what}{}", if self.affinity { "sticky_" } else { "" }, self.class.slots())
    }

    const fn slot_type(self) -> Type {
        Type::Slot(self.class.slots())
    }

    const fn field(self) -> Field {
        let count = self.class.slots();
        if self.affinity { Field::SourceHashSlot(count) } else { Field::RandomSlot(count) }
    }

    /// Assigns a backend to each slot.
    ///
    /// With affinity, the result depends only on `backends`, so a client reaches the same backend through every node
    /// that has the same backends. Without affinity, backends keep the slots that they had in `previous`.
    fn slots<B: Clone + Ord + std::hash::Hash + ToString>(self, previous: &[Option<B>], backends: &[B]) -> Vec<B> {
        if self.affinity { fill_slots(backends, self.class) } else { update_slots(previous, backends, self.class) }
    }
}

/// Returns the map entries of one load balancer.
fn balancer_entries<B: Clone + Ord + std::hash::Hash + ToString>(
    before: Option<&Set>,
    key: Vec<Datum>,
    backends: &[B],
    selector: SlotSelector,
    value: impl Fn(&B) -> Vec<Datum>,
) -> Vec<(Vec<Datum>, Vec<Datum>)> {
    let known: BTreeMap<Vec<Datum>, &B> = backends.iter().map(|backend| (value(backend), backend)).collect();
    // The elements are sorted, so a binary search finds those of one key.
    let elements = before.map(|set| set.elements.as_slice()).unwrap_or_default();
    let first = elements.partition_point(|element| element.key < key);
    let elements = elements.iter().skip(first).take_while(|element| element.key.starts_with(&key));
    let previous: Vec<Option<B>> = elements.map(|element| known.get(&element.value).map(|b| (*b).clone())).collect();
    let table = selector.slots(&previous, backends);
    let entry = |(backend, slot): (B, u32)| {
        let mut key = key.clone();
        key.push(Datum::Slot(slot));
        (key, value(&backend))
    };
    table.into_iter().zip(0u32..).map(entry).collect()
}

fn vip_port_map(family: Family, previous: Option<&Ruleset>, plan: &NodePlan, selector: SlotSelector) -> (Set, Rule) {
    let name = selector.map_name("vip_ports");
    let before = previous.and_then(|ruleset| ruleset.set(&name));
    let value = |backend: &SocketAddr| vec![Datum::Address(backend.ip()), Datum::Port(backend.port())];

    let mut entries = Vec::new();
    for vip in plan.vips.iter().filter(|vip| Family::of(vip.address) == family) {
        for port in vip.ports.iter().filter(|port| selector.applies_to(port.backends.len(), vip.affinity)) {
            let key = vec![Datum::Address(vip.address), Datum::Protocol(port.protocol), Datum::Port(port.port)];
            entries.extend(balancer_entries(before, key, &port.backends, selector, value));
        }
    }

    let (mut key, mut fields) = port_key_shape(true);
    key.push(selector.slot_type());
    fields.push(selector.field());

    let ports = map(&name, &key, &[Type::Address, Type::Port], entries.into_iter());
    (ports, rule("ports of VIPs", vec![], Action::Dnat { fields, map: name, port: true }))
}

fn port_map(
    family: Family,
    before: Option<&Set>,
    plan: &NodePlan,
    bound: bool,
    name: &str,
    selector: SlotSelector,
) -> (Set, Rule) {
    let published =
        plan.ports.iter().filter(|port| port.serves_family(family) && port.host_address().is_some() == bound);
    let busy = published.map(|port| (port, port.backends_of(family)));
    let busy = busy.filter(|(port, backends)| selector.applies_to(backends.len(), port.affinity));
    let value = |backend: &SocketAddr| vec![Datum::Address(backend.ip()), Datum::Port(backend.port())];
    let entries =
        busy.flat_map(|(port, backends)| balancer_entries(before, port_key(port), &backends, selector, value));
    let (mut key, mut fields) = port_key_shape(bound);
    key.push(selector.slot_type());
    fields.push(selector.field());

    let ports = map(name, &key, &[Type::Address, Type::Port], entries);
    let action = Action::Dnat { fields, map: name.into(), port: true };
    let mut matches = vec![Match::LocalDestination(true)];
    if family == Family::V6 {
        // Skip DNAT for ::1 and let netd's proxy serve it, because the kernel never delivers a reply from another
        // address to ::1.
        matches.push(Match::NotLoopback(Field::Destination));
    }
    (ports, rule("published ports", matches, action))
}

/// The published ports that have no backend.
pub(super) const IDLE_PORTS: PortSets = PortSets(["idle_ports_at", "idle_ports"]);

/// Returns the sets of published ports without a backend of `family`.
///
/// In the IPv6 table, a TCP or UDP port with only IPv4 backends is not idle, because netd proxies it to them.
pub(super) fn idle_ports(family: Family, plan: &NodePlan) -> [Set; 2] {
    let is_idle = |port: &&PortPlan| {
        let is_proxied = family == Family::V6 && port.protocol != Protocol::Sctp && !port.backends.is_empty();
        port.serves_family(family) && port.backends_of(family).is_empty() && !is_proxied
    };
    IDLE_PORTS.sets(plan.ports.iter().filter(is_idle))
}
