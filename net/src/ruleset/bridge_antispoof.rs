//! Rules that stop containers on one bridge from spoofing each other's addresses. Pure.
//!
//! On a shared link, any host that claims an address receives its traffic. These rules drop frames in which a bridge
//! port uses the address of another container or of the node: in ARP or neighbour advertisements, as the source IP
//! address, or as the source MAC address, which the bridge learns from. Unassigned addresses stay usable, for programs
//! that move an address between containers (VRRP).

use std::net::IpAddr;

use model::NetworkDriver;

use super::build::{chain, in_set, not_in_set, rule, set};
use super::delta::keep_capacity;
use super::{Action, Datum, EtherType, Field, Hook, Match, Ruleset, Set, TableFamily, Type};
use crate::plan::{Family, NodePlan};

/// The name of the set of IP addresses assigned to containers and gateways.
const ASSIGNED_IPS: &str = "given";
/// The name of the set of (bridge port, IP address) pairs that a port may use.
const IP_OWNERS: &str = "owners";
/// The name of the set of MAC addresses assigned to containers.
const ASSIGNED_MACS: &str = "given_macs";
/// The name of the set of (bridge port, MAC address) pairs that a port may use.
const MAC_OWNERS: &str = "mac_owners";

impl Ruleset {
    /// Builds the anti-spoofing table for the bridge ports of a plan.
    pub fn for_bridges(family: Family, previous: Option<&Self>, plan: &NodePlan) -> Self {
        let table_family = TableFamily::Bridge(family);
        let mut sets = sets(family, plan);
        keep_capacity(previous, &mut sets);
        let ours = || Match::FromDevices(plan.node_key.device_prefix());
        let drop_spoofed = |comment, matches: Vec<Match>, field: Field, assigned: &str, owners: &str| {
            let foreign = [in_set(&[field], assigned), not_in_set(&[Field::IifName, field], owners)];
            rule(comment, [ours()].into_iter().chain(matches).chain(foreign).collect(), Action::Drop)
        };
        // A neighbour advertisement has ICMPv6 type 136 and code 0, at the offset where TCP and UDP have the source
        // port.
        let (packets, claims) = match family {
            Family::V4 => (EtherType::Ipv4, vec![Match::EtherType(EtherType::Arp)]),
            Family::V6 => (EtherType::Ipv6, vec![Match::IsIcmpv6, Match::PortIs(Field::SourcePort, 136 << 8)]),
        };
        let rules = vec![
            drop_spoofed(
                "spoofed ARP or neighbour advertisement",
                claims,
                Field::ClaimedAddress,
                ASSIGNED_IPS,
                IP_OWNERS,
            ),
            drop_spoofed("spoofed IP address", vec![Match::EtherType(packets)], Field::Source, ASSIGNED_IPS, IP_OWNERS),
            drop_spoofed("spoofed MAC address", Vec::new(), Field::SourceMac, ASSIGNED_MACS, MAC_OWNERS),
        ];
        let chains = vec![chain("antispoof", Hook::BridgePrerouting, rules)];
        Self { table_family, table: table_family.table(&plan.node_key), sets, chains, comments: Default::default() }
    }
}

fn sets(family: Family, plan: &NodePlan) -> Vec<Set> {
    let bridged = || plan.networks.iter().filter(|network| matches!(network.link, NetworkDriver::Bridge { .. }));
    let ports = || {
        let on = plan.attachments.iter().filter(|on| bridged().any(|network| network.id == on.network));
        on.map(|on| (Datum::IfName(plan.device(on)), on))
    };
    let addresses = || ports().filter_map(|(port, on)| Some((port, on.address(family)?)));
    let macs = || ports().filter_map(|(port, on)| Some((port, Datum::Mac(on.mac?))));
    let gateways = bridged().filter_map(|network| Some(network.subnet(family)?.gateway));
    let assigned = gateways.chain(addresses().map(|(_, address)| address));
    let one = |address: IpAddr| vec![Datum::Address(address)];
    vec![
        set(ASSIGNED_IPS, &[Type::Address], assigned.map(one)),
        set(IP_OWNERS, &[Type::IfName, Type::Address], addresses().map(|(port, at)| vec![port, Datum::Address(at)])),
        set(ASSIGNED_MACS, &[Type::Mac], macs().map(|(_, mac)| vec![mac])),
        set(MAC_OWNERS, &[Type::IfName, Type::Mac], macs().map(|(port, mac)| vec![port, mac])),
    ]
}
