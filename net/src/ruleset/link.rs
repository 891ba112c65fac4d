//! Rules that stop containers on one bridge from spoofing each other's addresses. Pure.
//!
//! On a shared link, any host that claims an address receives its traffic. These rules drop frames in which a bridge
//! port uses the address of another container or of the node: in ARP or neighbour advertisements, as the source IP
//! address, or as the source MAC address, which the bridge learns from. Unassigned addresses stay usable, for programs
//! that move an address between containers (VRRP).

use std::net::IpAddr;

use model::Link;

use super::build::{chain, in_set, not_in_set, rule, set};
use super::delta::keep_capacity;
use super::{Action, Datum, EtherType, Field, Hook, Match, Ruleset, Set, Sight, Type};
use crate::plan::{Family, NodePlan};

/// The sets of assigned IP addresses, and of the bridge port that owns each one.
const GIVEN: &str = "given";
const OWNERS: &str = "owners";
/// The sets of assigned MAC addresses, and of the bridge port that owns each one.
const LINKS: &str = "given_macs";
const LINK_OWNERS: &str = "mac_owners";

impl Ruleset {
    /// Builds the anti-spoofing table for the bridge ports of a plan.
    pub fn of_links(family: Family, previous: Option<&Self>, plan: &NodePlan) -> Self {
        let sight = Sight::Link(family);
        let mut sets = sets(family, plan);
        keep_capacity(previous, &mut sets);
        let ours = || Match::FromDevices(plan.node_key.device_prefix());
        let taken = |comment, matches: Vec<Match>, field: Field, given: &str, owners: &str| {
            let foreign = [in_set(&[field], given), not_in_set(&[Field::IifName, field], owners)];
            rule(comment, [ours()].into_iter().chain(matches).chain(foreign).collect(), Action::Drop)
        };
        // A neighbour advertisement has ICMPv6 type 136 and code 0, at the offset where TCP and UDP have the source
        // port.
        let (packets, claims) = match family {
            Family::V4 => (EtherType::Ipv4, vec![Match::EtherType(EtherType::Arp)]),
            Family::V6 => (EtherType::Ipv6, vec![Match::IsIcmpv6, Match::PortIs(Field::SourcePort, 136 << 8)]),
        };
        let rules = vec![
            taken("tells neighbours another's address", claims, Field::Claimed, GIVEN, OWNERS),
            taken("another's address", vec![Match::EtherType(packets)], Field::Source, GIVEN, OWNERS),
            taken("another's link address", Vec::new(), Field::LinkSource, LINKS, LINK_OWNERS),
        ];
        let chains = vec![chain("antispoof", Hook::Ports, rules)];
        Self { sight, table: sight.table(&plan.node_key), sets, chains, comments: Default::default() }
    }
}

fn sets(family: Family, plan: &NodePlan) -> Vec<Set> {
    let bridged = || plan.networks.iter().filter(|network| matches!(network.link, Link::Bridge { .. }));
    let ports = || {
        let on = plan.attachments.iter().filter(|on| bridged().any(|network| network.id == on.network));
        on.map(|on| (Datum::IfName(plan.device(on)), on))
    };
    let addresses = || ports().filter_map(|(port, on)| Some((port, on.address(family)?)));
    let links = || ports().filter_map(|(port, on)| Some((port, Datum::LinkAddress(on.mac?))));
    let gateways = bridged().filter_map(|network| Some(network.side(family)?.gateway));
    let given = gateways.chain(addresses().map(|(_, address)| address));
    let one = |address: IpAddr| vec![Datum::Address(address)];
    vec![
        set(GIVEN, &[Type::Address], given.map(one)),
        set(OWNERS, &[Type::IfName, Type::Address], addresses().map(|(port, at)| vec![port, Datum::Address(at)])),
        set(LINKS, &[Type::LinkAddress], links().map(|(_, link)| vec![link])),
        set(LINK_OWNERS, &[Type::IfName, Type::LinkAddress], links().map(|(port, link)| vec![port, link])),
    ]
}
