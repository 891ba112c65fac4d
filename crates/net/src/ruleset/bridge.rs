//! Rules for packets that arrive on the bridges of local networks. Pure.
//!
//! The members of a bridge may use any address among themselves, so that a container can be a router or hold a floating
//! address. With `br_netfilter`, their frames also pass the IP hooks, with the bridge as both the input and the output
//! interface. The source address is therefore checked only when a packet leaves its bridge, and before connection
//! tracking can vouch for the packet:
//!
//! | Source address | May reach |
//! |---|---|
//! | In the bridge's subnet, or another address of one of its containers | Published ports, the host, external hosts |
//! | In another container network | Nothing |
//! | Any other, such as a VPN peer behind a container | The host and external hosts, without masquerading |
//!
//! A confined member reaches neither its neighbours nor the host's unpublished ports. Its source address identifies it,
//! because `bridge_ports` drops its frames from any other address.

use model::NetworkId;

use super::ingress::IngressRules;
use super::parts::{
    BRIDGED_SUBNETS, BRIDGES, GATEWAY_ADDRESSES, from_bridge, in_set, map, not_in_set, rule, set, to_container_subnet,
};
use super::{Action, Chain, Datum, Field, Match, Protected, Rule, Set, Type, direct_routing, host_isolation};
use crate::peers::tunnel_subnet;
use crate::plan::{AttachmentPlan, Family, NetworkPlan, NodePlan, SubnetPlan};

/// The set of (input, output) interface pairs that are the same bridge, if its containers may reach each other.
const SAME_BRIDGE: &str = "same_bridge";
/// The set of the bridges of internal networks.
const INTERNAL: &str = "internal_bridges";
/// The set of (bridge, address) pairs in which a container on the bridge has the address on another network.
const OTHER_ADDRESSES: &str = "other_addresses";
/// The set of (bridge, address) pairs in which a container that is confined on the bridge has the address.
const CONFINED: &str = "confined";

const PREROUTING_CHAIN: &str = "from_bridges";
/// The chain for replies to clients that connected to a container's own address.
const DIRECT_REPLY_CHAIN: &str = "direct_reply";

/// The names of the objects that classify a packet by its source address at one hook.
#[derive(Clone, Copy)]
struct SourceCheck {
    /// The verdict map from a bridge to the chain that tests for its subnet, and the prefix of those chains' names.
    by_bridge: &'static str,
    /// The chain for packets from the bridge's own containers.
    member: &'static str,
    /// The chain for all other packets.
    foreign: &'static str,
}

const TRACKING: SourceCheck =
    SourceCheck { by_bridge: "bridge_tracking", member: "track_from_member", foreign: "track_from_foreign" };
const FORWARD: SourceCheck =
    SourceCheck { by_bridge: "bridge_forward", member: "forward_from_member", foreign: "forward_from_foreign" };
const INPUT: SourceCheck =
    SourceCheck { by_bridge: "bridge_input", member: "input_from_member", foreign: "input_from_foreign" };

impl SourceCheck {
    const ALL: [Self; 3] = [TRACKING, FORWARD, INPUT];

    fn subnet_chain(self, network: NetworkId) -> String {
        format!("{}_{network}", self.by_bridge)
    }

    fn dispatch(self) -> [Rule; 2] {
        let by_bridge = Action::VerdictMap { field: Field::IifName, map: self.by_bridge.into() };
        [
            rule("check the source against the subnet of the bridge", Vec::new(), by_bridge),
            rule("source is outside the subnet of the bridge", vec![from_bridge()], Action::Goto(self.foreign.into())),
        ]
    }

    /// Builds the two shared chains from their rules.
    fn chains(self, member: Vec<Rule>, foreign: impl IntoIterator<Item = Rule>) -> [Chain; 2] {
        let is_member = vec![in_set(&[Field::IifName, Field::Source], OTHER_ADDRESSES)];
        let first = rule("address of a container on another network", is_member, Action::Goto(self.member.into()));
        [
            Chain { name: self.member.into(), hook: None, rules: member },
            Chain { name: self.foreign.into(), hook: None, rules: [first].into_iter().chain(foreign).collect() },
        ]
    }
}

/// Matches packets that leave through a bridge.
pub(super) fn to_bridge() -> Match {
    in_set(&[Field::OifName], BRIDGES)
}

/// Returns the rule that takes packets from bridges out of the anti-spoofing chain.
pub(super) fn prerouting_dispatch() -> Rule {
    rule("containers on bridges", vec![from_bridge()], Action::Goto(PREROUTING_CHAIN.into()))
}

/// Returns the rules that decide on every forwarded packet from a bridge.
pub(super) fn forward_dispatch() -> [Rule; 2] {
    FORWARD.dispatch()
}

/// Returns the rules that decide on every packet from a bridge to the host.
pub(super) fn input_dispatch() -> [Rule; 2] {
    INPUT.dispatch()
}

/// Builds the sets and chains for the bridges of a plan.
///
/// A bridge without a subnet of the table's family is included too, because its containers can configure addresses of
/// that family themselves.
pub(super) struct BridgeRules<'a> {
    family: Family,
    plan: &'a NodePlan,
    /// Each bridge network with the name of its bridge.
    bridges: Vec<(&'a NetworkPlan, Datum)>,
}

impl<'a> BridgeRules<'a> {
    pub(super) fn new(family: Family, plan: &'a NodePlan) -> Self {
        let named = |network: &'a NetworkPlan| Some((network, Datum::IfName(network.bridge(&plan.node_key)?)));
        Self { family, plan, bridges: plan.networks.iter().filter_map(named).collect() }
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let names = |wanted: fn(&NetworkPlan) -> bool| {
            self.bridges.iter().filter(move |(network, _)| wanted(network)).map(|(_, name)| vec![name.clone()])
        };
        let subnets = self.bridges.iter().filter_map(|(network, _)| network.subnet(self.family));
        let pairs = names(|network| !network.isolate_containers).map(|name| [name.clone(), name].concat());
        let mut sets = vec![
            set(BRIDGES, &[Type::IfName], names(|_| true)),
            set(BRIDGED_SUBNETS, &[Type::Prefix], subnets.map(|side| vec![Datum::Prefix(side.subnet)])),
            set(SAME_BRIDGE, &[Type::IfName, Type::IfName], pairs),
            set(INTERNAL, &[Type::IfName], names(|network| network.internal)),
            set(OTHER_ADDRESSES, &[Type::IfName, Type::Address], self.other_addresses()),
            set(CONFINED, &[Type::IfName, Type::Address], self.confined_addresses()),
        ];

        sets.extend(SourceCheck::ALL.map(|check| {
            let with_subnet = self.bridges.iter().filter(|(network, _)| network.subnet(self.family).is_some());
            let jumps = with_subnet
                .map(|(network, name)| (vec![name.clone()], vec![Datum::Jump(check.subnet_chain(network.id))]));
            map(check.by_bridge, &[Type::IfName], &[Type::Verdict], jumps)
        }));
        sets
    }

    /// Returns the addresses that containers have besides the one on a bridge. A container sends packets from any of
    /// its addresses through its default route, which is never on an internal network.
    fn other_addresses(&self) -> impl Iterator<Item = Vec<Datum>> {
        let pairs = self.plan.bridge_ports_with_siblings(self.plan.attachments.iter()).into_iter();
        let element = |(port, other): (&AttachmentPlan, &AttachmentPlan)| {
            let (_, bridge) =
                self.bridges.iter().find(|(network, _)| network.id == port.network && !network.internal)?;
            Some(vec![bridge.clone(), Datum::Address(other.address(self.family)?)])
        };
        pairs.filter(|(port, other)| port.network != other.network).filter_map(element)
    }

    fn confined_addresses(&self) -> impl Iterator<Item = Vec<Datum>> {
        self.plan.confined_sources(self.family).filter_map(|(port, address)| {
            let (_, bridge) = self.bridges.iter().find(|(network, _)| network.id == port.network)?;
            Some(vec![bridge.clone(), Datum::Address(address)])
        })
    }

    pub(super) fn chains(&self, ingress: Option<&IngressRules>) -> Vec<Chain> {
        let mut chains = vec![prerouting(self.family)];
        chains.extend(TRACKING.chains(vec![rule("tracked", Vec::new(), Action::Accept)], track_from_foreign()));
        let direct_replies: Vec<Rule> = direct_routing::subnets(self.family, self.plan).map(direct_reply).collect();
        if !direct_replies.is_empty() {
            let rules = [host_isolation::metadata_rule()].into_iter().chain(only_external()).collect();
            chains.push(Chain { name: DIRECT_REPLY_CHAIN.into(), hook: None, rules });
        }

        chains.extend(FORWARD.chains(forward_from_member(ingress, direct_replies), forward_from_foreign()));
        chains.extend(INPUT.chains(input_from_member(), input_from_foreign()));
        for (network, _) in &self.bridges {
            let Some(side) = network.subnet(self.family) else { continue };
            chains.extend(SourceCheck::ALL.map(|check| {
                let in_subnet = vec![Match::InPrefix(Field::Source, side.subnet)];
                let rules = vec![rule("source is in the subnet", in_subnet, Action::Goto(check.member.into()))];
                Chain { name: check.subnet_chain(network.id), hook: None, rules }
            }));
        }
        chains
    }

    /// Returns the name of each per-network chain with its network.
    pub(super) fn chain_owners(&self) -> impl Iterator<Item = (String, &'a NetworkPlan)> {
        let networks = self.bridges.iter().map(|(network, _)| *network);
        networks.flat_map(|network| SourceCheck::ALL.map(|check| (check.subnet_chain(network.id), network)))
    }
}

/// Builds the chain that drops the addresses which the host trusts. `route_localnet` on the bridge would otherwise
/// admit 127.0.0.0/8 (CVE-2020-8558). The chain then decides whether the packet is tracked.
fn prerouting(family: Family) -> Chain {
    let reserved = |field| match tunnel_subnet().filter(|_| family == Family::V6) {
        Some(tunnel) => rule("only nodes may use a mesh endpoint", vec![Match::InPrefix(field, tunnel)], Action::Drop),
        None => rule("containers may not use the host loopback", vec![Match::InLoopback(field)], Action::Drop),
    };
    let mut rules = Vec::from([Field::Destination, Field::Source].map(reserved));
    rules.push(rule("source address of the host", vec![in_set(&[Field::Source], GATEWAY_ADDRESSES)], Action::NoTrack));
    rules.extend(TRACKING.dispatch());
    Chain { name: PREROUTING_CHAIN.into(), hook: None, rules }
}

/// Returns the rules that keep forged packets out of the conntrack table.
///
/// With `br_netfilter`, a frame that only crosses its bridge creates an entry. A packet in the opposite direction, from
/// an overlay network or the LAN, would then be accepted as a reply and reach the owner of the forged address.
fn track_from_foreign() -> [Rule; 2] {
    let to_overlay = vec![in_set(&[Field::Destination], "subnets"), not_in_set(&[Field::Destination], BRIDGED_SUBNETS)];
    [other_network_source(Action::NoTrack), rule("destination on an overlay network", to_overlay, Action::NoTrack)]
}

fn stays_on_bridge() -> [Rule; 2] {
    let same_bridge = in_set(&[Field::IifName, Field::OifName], SAME_BRIDGE);
    let not_confined = not_in_set(&[Field::IifName, Field::Source], CONFINED);
    [
        rule("stays on the bridge", vec![same_bridge, not_confined], Action::Accept),
        rule("internal network has no external access", vec![in_set(&[Field::IifName], INTERNAL)], Action::Drop),
    ]
}

fn only_external() -> [Rule; 3] {
    [
        rule("other networks", vec![in_set(&[Field::Destination], "subnets")], Action::Drop),
        rule("addresses routed to a container on a bridge", vec![to_bridge()], Action::Drop),
        rule("external traffic", Vec::new(), Action::Accept),
    ]
}

fn other_network_source(action: Action) -> Rule {
    rule("source address of another network", vec![in_set(&[Field::Source], "subnets")], action)
}

fn direct_reply(side: &SubnetPlan) -> Rule {
    let matches = vec![Match::ReplyDirection, Match::InPrefix(Field::Source, side.subnet)];
    rule("reply from a directly routed subnet", matches, Action::Goto(DIRECT_REPLY_CHAIN.into()))
}

/// Being established is not enough to reach another network. With `br_netfilter`, a container can create a conntrack
/// entry for any destination by sending a frame across its own bridge. It can also use a neighbour's address on an
/// overlay network, and so match the neighbour's connections to VIPs.
fn forward_from_member(ingress: Option<&IngressRules>, direct_replies: Vec<Rule>) -> Vec<Rule> {
    let to_gateway = Match::OriginalDestination { set: GATEWAY_ADDRESSES.into(), negate: false };
    let not_a_vip = Match::OriginalDestination { set: "subnets".into(), negate: true };
    let mut rules = vec![rule(
        "connections to published ports",
        vec![Match::Established, Match::IsDnat, not_a_vip],
        Action::Accept,
    )];

    rules.extend(stays_on_bridge());
    rules.extend(ingress.map(IngressRules::reply_rule));
    rules.extend(direct_replies);
    rules.extend([
        rule("published ports at a gateway", vec![Match::IsDnat, to_gateway], Action::Accept),
        rule("containers and VIPs of other networks", vec![to_container_subnet()], Action::Drop),
        host_isolation::metadata_rule(),
        rule("published ports", vec![Match::IsDnat], Action::Accept),
    ]);

    rules.extend(only_external());
    rules
}

fn forward_from_foreign() -> Vec<Rule> {
    // The reply would be sent to the owner of the forged address, and the address could pass `orca firewall`.
    let to_port = vec![Match::IsDnat, Match::OriginalDirection];
    let mut rules = vec![rule("published ports need a known source", to_port, Action::Drop)];
    rules.extend(stays_on_bridge());
    rules.extend([other_network_source(Action::Drop), host_isolation::metadata_rule()]);
    rules.extend(only_external());
    rules
}

fn input_from_member() -> Vec<Rule> {
    let mut rules = vec![
        rule("extra_hosts has host-gateway", vec![host_isolation::has_host_access()], Action::Accept),
        rule("the daemon's ports", vec![Protected::DaemonPort.destination()], Protected::DaemonPort.reject()),
    ];

    let confined = in_set(&[Field::IifName, Field::Source], CONFINED);
    rules.extend(host_isolation::input_rules(&confined, not_in_set(&[Field::IifName], INTERNAL)));
    rules.push(rule("the host", Vec::new(), Action::Accept));
    rules
}

fn input_from_foreign() -> [Rule; 3] {
    [
        other_network_source(Action::Drop),
        rule("the daemon's ports", vec![Protected::DaemonPort.destination()], Action::Drop),
        rule("the host", Vec::new(), Action::Accept),
    ]
}
