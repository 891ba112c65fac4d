//! Rules for the HTTP proxy's ports, and for its connections to tasks on other nodes. Pure.
//!
//! The proxy binds such a connection to the ingress interface, and to a loopback address that names the task's node.
//! That address selects the routing mark, and is then replaced by [`TRANSIT_SOURCE`]. The task's node admits the
//! connection only to the target ports of routes, and replaces the source again, by the gateway of the task's network.
//!
//! A relayed TLS connection takes the same path to the other node's proxy.

use model::proxy::PROXY_UID;
use model::{IpSubnet, Protocol};

use super::parts::{REJECT_CHAIN, in_set, map, rule, set};
use super::{Action, Datum, Field, Match, Rule, Set, Type};
use crate::peers::{ConntrackZone, TRANSIT_SOURCE};
use crate::plan::{Family, NodePlan, PortPlan};

/// Maps each of the proxy's source addresses to the mark that routes to its node.
const MARKS_MAP: &str = "proxy_marks";
/// Maps each of the proxy's source addresses to [`TRANSIT_SOURCE`].
const SOURCES_MAP: &str = "proxy_sources";
/// The inverse of [`MARKS_MAP`].
const RELAYS_MAP: &str = "proxy_relays";
/// The set of the proxy's source addresses. Older kernels cannot use a map as a set.
const RESERVED_SET: &str = "proxy_reserved";
/// The set of local containers' addresses and ports that are the targets of routes.
const TARGETS_SET: &str = "proxy_targets";

/// Returns the proxy's ports as published ports without backends, for the rules that decide who may reach a port.
pub(super) fn ports(plan: &NodePlan) -> Vec<PortPlan> {
    let port = |&published: &u16| PortPlan {
        protocol: Protocol::Tcp,
        published,
        host_ip: None,
        backends: Vec::new(),
        snat: false,
        affinity: false,
    };
    plan.proxy.iter().flat_map(|proxy| &proxy.ports).map(port).collect()
}

/// Returns the input rules that keep internal networks from reaching other networks through the proxy.
pub(super) fn input_rules(family: Family, plan: &NodePlan) -> Vec<Rule> {
    let internal = plan.networks.iter().filter(|network| network.internal && network.is_host_routed());
    let mut rules = Vec::new();
    for side in internal.filter_map(|network| network.subnet(family)) {
        rules.extend(plan.proxy.iter().flat_map(|proxy| &proxy.ports).map(|port| {
            let matches = vec![
                Match::InPrefix(Field::Source, side.subnet),
                Match::ProtocolIs(Protocol::Tcp),
                Match::PortIs(Field::Port, *port),
                Match::OriginalDirection,
            ];
            rule("internal network may not use routes", matches, Action::Goto(REJECT_CHAIN.into()))
        }));
    }
    rules
}

/// Builds the sets and rules for connections between a proxy and a task on different nodes.
pub(super) struct ProxyRules {
    device: String,
    /// The addresses by which the proxies of other nodes may refer to this node.
    next_hops: IpSubnet,
    https_port: u16,
    pub(super) sets: [Set; 5],
}

impl ProxyRules {
    /// Returns the builder for the IPv4 table of a node that has routes and peers.
    pub(super) fn new(family: Family, plan: &NodePlan) -> Option<Self> {
        let proxy = plan.proxy.as_ref().filter(|_| family == Family::V4)?;
        let (mesh, _) = plan.ingress()?;
        let by_source = |name, kind, value: fn(ConntrackZone) -> Datum| {
            let element = |zone: ConntrackZone| (vec![Datum::Address(zone.proxy_source().into())], vec![value(zone)]);
            map(name, &[Type::Address], &[kind], mesh.peers.iter().map(|peer| element(peer.zone)))
        };
        let targets = proxy.targets.iter().filter(|target| target.is_ipv4());
        let targets = targets.map(|target| vec![Datum::Address(target.ip()), Datum::Port(target.port())]);
        let sources = mesh.peers.iter().map(|peer| vec![Datum::Address(peer.zone.proxy_source().into())]);
        let relay =
            |zone: ConntrackZone| (vec![Datum::Mark(zone.mark())], vec![Datum::Address(zone.proxy_source().into())]);
        let sets = [
            by_source(MARKS_MAP, Type::Mark, |zone| Datum::Mark(zone.mark())),
            by_source(SOURCES_MAP, Type::Address, |_| Datum::Address(TRANSIT_SOURCE)),
            map(RELAYS_MAP, &[Type::Mark], &[Type::Address], mesh.peers.iter().map(|peer| relay(peer.zone))),
            set(RESERVED_SET, &[Type::Address], sources),
            set(TARGETS_SET, &[Type::Address, Type::Port], targets),
        ];

        let next_hops = IpSubnet::new(family.zone_next_hop(ConntrackZone::NONE), 16)?;
        Some(Self { device: mesh.ingress.as_ref()?.device.clone(), next_hops, https_port: proxy.https_port, sets })
    }

    fn match_output(&self) -> Match {
        Match::ToDevice(self.device.clone())
    }

    /// Returns the rules that route the connections of the proxy, and those of the network doctor, which runs as root.
    pub(super) fn mark_rules(&self) -> [Rule; 2] {
        let mark = Action::MarkFromMap { fields: vec![Field::Source], map: MARKS_MAP.into() };
        let other_user = vec![
            self.match_output(),
            in_set(&[Field::Source], RESERVED_SET),
            Match::NotFromUser(PROXY_UID),
            Match::NotFromUser(0),
        ];
        [
            rule("other users may not pose as the proxy", other_user, Action::Drop),
            rule("route the proxy to the node that runs the task", vec![self.match_output()], mark),
        ]
    }

    /// Returns the rule that keeps clients of published ports from posing as a proxy, whose headers tasks trust.
    pub(super) fn antispoof_rule(&self) -> Rule {
        let matches = [from_remote_proxy(), vec![Match::NotFromDevice(self.device.clone())]].concat();
        rule("forged source address of a proxy", matches, Action::Drop)
    }

    /// Returns the forward rules for the task's node. They must precede the rules for bridges, which would drop the
    /// replies from an internal network.
    pub(super) fn forward_rules(&self) -> [Rule; 2] {
        let to_target =
            vec![Match::FromDevice(self.device.clone()), in_set(&[Field::Destination, Field::Port], TARGETS_SET)];
        let reply =
            vec![Match::Address(Field::Destination, TRANSIT_SOURCE), self.match_output(), Match::ReplyDirection];
        [
            rule("proxy of another node to a route target", [from_remote_proxy(), to_target].concat(), Action::Accept),
            rule("replies to the proxy of another node", reply, Action::Accept),
        ]
    }

    fn match_relayed(&self, destination: Match) -> Vec<Match> {
        let mut matches = from_remote_proxy();
        matches.extend([
            Match::FromDevice(self.device.clone()),
            Match::PortIs(Field::Port, self.https_port),
            destination,
        ]);
        matches
    }

    /// Returns the rules that direct a relayed connection to the loopback address that names its sender. Sockets know
    /// no conntrack zones, so two senders with the same source port need different destinations.
    pub(super) fn relay_dnat_rules(&self) -> [Rule; 2] {
        let relayed = || self.match_relayed(Match::InPrefix(Field::Destination, self.next_hops));
        let dnat = Action::Dnat { fields: vec![Field::Mark], map: RELAYS_MAP.into(), port: false };
        [
            rule("identify the node that relays TLS", relayed(), Action::MarkFromZone(ConntrackZone::NONE.mark())),
            rule("TLS connection that another node relays", relayed(), dnat),
        ]
    }

    /// Returns the input rule that admits relayed connections.
    pub(super) fn relay_input_rule(&self) -> Rule {
        let matches = self.match_relayed(in_set(&[Field::Destination], RESERVED_SET));
        rule("TLS connection that another node relays", matches, Action::Accept)
    }

    /// Returns the rule that refuses a proxy's other connections, so that it tries another task without a timeout.
    pub(super) fn reject_rule() -> Rule {
        rule("not the target of a route", from_remote_proxy(), Action::Goto(REJECT_CHAIN.into()))
    }

    /// Returns the SNAT rules. They must come first, because a local container may have a remote task's address.
    pub(super) fn snat_rules(&self) -> [Rule; 2] {
        let snat = |field, map: &str| Action::Snat { field, map: map.into() };
        [
            rule("proxy to a task on another node", vec![self.match_output()], snat(Field::Source, SOURCES_MAP)),
            rule("proxy of another node", from_remote_proxy(), snat(Field::Destination, "gateways")),
        ]
    }
}

fn from_remote_proxy() -> Vec<Match> {
    vec![Match::Address(Field::Source, TRANSIT_SOURCE), Match::ProtocolIs(Protocol::Tcp)]
}
