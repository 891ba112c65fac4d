//! The `bridge` tables, which hold the rules that depend on the bridge port of a frame. Pure.
//!
//! - On a network with `enable_icc=false`, a container may send frames only to the host.
//! - So may a confined container, and only from its own addresses. Even without `NET_RAW`, it could otherwise send from
//!   its link-local address, or from any IPv6 address with `IP_FREEBIND`.
//! - Access to cloud metadata and to the daemon's ports is granted by source address, and the members of a bridge may
//!   use any address. A frame can therefore use a grant only if it comes from the container that has the grant.
//!
//! No rule depends on `br_netfilter`. A node that needs none has no such table.

use super::delta::keep_capacity;
use super::parts::{chain, in_set, not_in_set, rule, set};
use super::{
    Action, Chain, Datum, EtherType, Field, Hook, Match, Protected, Rule, Ruleset, TableFamily, Type, host_isolation,
};
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan};

/// The set of addresses that have access to cloud metadata or to the daemon's ports.
const GRANTED: &str = "granted";
/// The set of (bridge port, address) pairs in which the port belongs to the owner of a granted address.
const GRANT_OWNERS: &str = "grant_owners";
/// The set of bridge ports that may not reach other ports.
const ISOLATED_PORTS: &str = "isolated_ports";
/// The set of the bridge ports of confined containers.
const CONFINED_PORTS: &str = "confined_ports";
/// The set of (bridge port, address) pairs in which a confined port may use the address as its source.
const CONFINED_SOURCES: &str = "confined_sources";

/// The ICMPv6 types of neighbour solicitations and advertisements (RFC 4861).
const NEIGHBOUR_DISCOVERY: [u16; 2] = [135, 136];

impl Ruleset {
    /// Returns whether a plan has any container that [`Self::for_bridge_ports`] has a rule for.
    pub fn filters_bridge_ports(family: Family, plan: &NodePlan) -> bool {
        isolated_ports(family, plan).next().is_some()
            || confined_ports(plan).next().is_some()
            || !grant_owners(family, plan).is_empty()
    }

    /// Builds the table that filters frames by their bridge port.
    pub fn for_bridge_ports(family: Family, previous: Option<&Self>, plan: &NodePlan) -> Self {
        let owners = grant_owners(family, plan);
        let sources = plan
            .confined_sources(family)
            .map(|(port, address)| vec![Datum::IfName(plan.device(port)), Datum::Address(address)]);
        let mut sets = vec![
            set(GRANTED, &[Type::Address], owners.iter().map(|[_, address]| vec![address.clone()])),
            set(GRANT_OWNERS, &[Type::IfName, Type::Address], owners.iter().map(|pair| pair.to_vec())),
            set(ISOLATED_PORTS, &[Type::IfName], isolated_ports(family, plan).map(|port| vec![port])),
            set(CONFINED_PORTS, &[Type::IfName], confined_ports(plan).map(|port| vec![port])),
            set(CONFINED_SOURCES, &[Type::IfName, Type::Address], sources),
        ];
        sets.extend(host_isolation::protected_sets(family, plan));
        keep_capacity(previous, &mut sets);
        let chains = [grants(family, plan), confinement(family)]
            .into_iter()
            .chain((family == Family::V4).then(isolation))
            .collect();
        let table_family = TableFamily::Bridge(family);
        Self { table_family, table: table_family.table(&plan.node_key), sets, chains, comments: Default::default() }
    }
}

/// Returns the ports that may not reach other ports. The IPv4 table isolates them for all protocols.
fn isolated_ports(family: Family, plan: &NodePlan) -> impl Iterator<Item = Datum> {
    let is_isolated = move |on: &&AttachmentPlan| {
        let network = plan.network(on.network).filter(|_| family == Family::V4);
        network.is_some_and(|network| network.isolates_port(on))
    };
    plan.attachments.iter().filter(is_isolated).map(|on| Datum::IfName(plan.device(on)))
}

fn confined_ports(plan: &NodePlan) -> impl Iterator<Item = Datum> {
    let confined = plan.attachments.iter().filter(|on| on.is_confined);
    let ports = confined.filter(|on| plan.network(on.network).is_some_and(NetworkPlan::is_bridge));
    ports.map(|on| Datum::IfName(plan.device(on)))
}

/// Pairs each bridge port of a container that has a grant with each address of that container.
fn grant_owners(family: Family, plan: &NodePlan) -> Vec<[Datum; 2]> {
    let granted = plan.attachments.iter().filter(|on| host_isolation::has_grant(family, &on.host_access));
    let pairs = plan.bridge_ports_with_siblings(granted).into_iter();
    let pair = |(port, other): (_, &AttachmentPlan)| {
        Some([Datum::IfName(plan.device(port)), Datum::Address(other.address(family)?)])
    };
    pairs.filter_map(pair).collect()
}

fn grants(family: Family, plan: &NodePlan) -> Chain {
    let ours = || Match::FromDevices(plan.node_key.device_prefix());
    let spoofed = Protected::ALL.map(Protected::destination).map(|destination| {
        let matches = vec![
            is_family(family),
            in_set(&[Field::Source], GRANTED),
            destination,
            ours(),
            not_in_set(&[Field::IifName, Field::Source], GRANT_OWNERS),
        ];
        rule("access granted to another container", matches, Action::Drop)
    });

    // The kernel removes one VLAN tag before this hook, and any further tags with ID 0 after it.
    let hidden = [EtherType::Vlan, EtherType::ServiceVlan]
        .map(|tag| rule("stacked VLAN tags hide the addresses", vec![Match::EtherType(tag), ours()], Action::Drop));
    chain("grants", Hook::BridgeInput, spoofed.into_iter().chain(hidden).collect())
}

fn is_family(family: Family) -> Match {
    Match::EtherType(if family == Family::V4 { EtherType::Ipv4 } else { EtherType::Ipv6 })
}

fn neighbour_discovery() -> [Rule; 2] {
    // The ICMPv6 type and code are at the offset where TCP and UDP have the source port.
    NEIGHBOUR_DISCOVERY.map(|kind| {
        rule("address resolution", vec![Match::IsIcmpv6, Match::PortIs(Field::SourcePort, kind << 8)], Action::Accept)
    })
}

/// Builds the chain that ties confined ports to their addresses.
fn confinement(family: Family) -> Chain {
    let mut rules = vec![rule("not confined", vec![not_in_set(&[Field::IifName], CONFINED_PORTS)], Action::Accept)];
    if family == Family::V6 {
        rules.extend(neighbour_discovery());
    }

    let spoofed = vec![is_family(family), not_in_set(&[Field::IifName, Field::Source], CONFINED_SOURCES)];
    rules.push(rule("not an address of the container", spoofed, Action::Drop));
    chain("confinement", Hook::BridgePrerouting, rules)
}

/// Builds the chain for isolated ports. It runs before `br_netfilter`, which turns a frame that was sent to a
/// published port on the host into a frame between two ports.
fn isolation() -> Chain {
    let mut rules = vec![
        rule("not isolated", vec![not_in_set(&[Field::IifName], ISOLATED_PORTS)], Action::Accept),
        rule("addressed to the host", vec![Match::ToHostMac], Action::Accept),
        rule("address resolution", vec![Match::EtherType(EtherType::Arp)], Action::Accept),
    ];
    rules.extend(neighbour_discovery());
    rules.push(rule("enable_icc=false, or confined", Vec::new(), Action::Drop));
    chain("isolation", Hook::BridgePrerouting, rules)
}
