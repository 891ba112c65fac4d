//! Routing mesh rules, which forward clients of published ports between nodes. Pure.
//!
//! The entry node picks a backend with DNAT as usual. If the backend is on another node, the `mark_remote` chain marks
//! the packets so that they are routed there through the ingress interface. The packets keep the client's address.
//!
//! On the backend's node, the source MAC address identifies the entry node and becomes the connection's conntrack zone.
//! The same client port entering at two nodes therefore forms two connections. Replies are marked by zone and return
//! through the entry node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::Protocol;

use super::ipv6_underlay::Ipv6UnderlayRules;
use super::parts::{BRIDGED_SUBNETS, GATEWAY_ADDRESSES, chain, from_bridge, in_set, map, not_in_set, rule, set};
use super::ports::{PROTOCOLS, PortSets, port_key_shape};
use super::proxy::ProxyRules;
use super::{Action, Chain, Datum, Field, Hook, Match, Rule, Set, Type};
use crate::peers::ConntrackZone;
use crate::plan::{Family, NodePlan};

/// Maps a published port and a backend on another node to the mark that routes to that node.
const REMOTE_MARKS_MAP: &str = "remote_backend_marks";
/// The name of the set of backends on other nodes. It duplicates addresses from [`REMOTE_MARKS_MAP`], because Linux 6.1
/// rejects a plain membership test on a map.
const REMOTE_BACKENDS_SET: &str = "remote_backends";
/// The set of local backends with their ports.
const LOCAL_BACKENDS_SET: &str = "local_backends";
/// The name of the set of (node address, backend address) pairs for the backends on other nodes.
const BACKEND_NODES_SET: &str = "nodes_of_backends";
const CHAIN: &str = "from_ingress";

/// Builds the sets and rules for published-port traffic to and from other nodes.
pub(super) struct IngressRules {
    family: Family,
    device: String,
    remote: BTreeMap<(Protocol, u16, IpAddr), ConntrackZone>,
    local: BTreeSet<(IpAddr, Protocol, u16)>,
    backend_nodes: BTreeSet<(IpAddr, IpAddr)>,
    /// The published ports that have backends on other nodes.
    ports: [Set; 2],
    mss: u16,
    pub(super) proxy: Option<ProxyRules>,
    ipv6_underlay: Option<Ipv6UnderlayRules>,
}

/// The names of the sets of published ports that have backends on other nodes.
const REMOTE_PORTS: PortSets = PortSets(["remote_ports_at", "remote_ports"]);

impl IngressRules {
    /// Returns the builder for a plan, or `None` if the plan does not use the routing mesh.
    pub(super) fn new(family: Family, plan: &NodePlan) -> Option<Self> {
        let (mesh, ingress) = plan.ingress()?;
        let of_family = |address: &IpAddr| Family::of(*address) == family;
        let mut remote = BTreeMap::new();
        for (address, ports) in ingress.remote_backends.iter().filter(|(address, _)| of_family(address)) {
            remote.extend(ports.iter().map(|(protocol, port, zone)| ((*protocol, *port, *address), *zone)));
        }

        let is_remote = |address: &IpAddr| of_family(address) && ingress.remote_backends.contains_key(address);
        let mut by_zone: BTreeMap<ConntrackZone, Vec<IpAddr>> = BTreeMap::new();
        for ((.., address), zone) in &remote {
            by_zone.entry(*zone).or_default().push(*address);
        }

        let at = |zone: ConntrackZone| by_zone.get(&zone).into_iter().flatten().copied();
        let nodes = mesh.peers.iter().map(|peer| (peer.endpoint.ip(), peer.zone)).filter(|(node, _)| of_family(node));
        // The plan no longer records which port a draining backend served, so include all ports.
        let drains = plan.draining.iter().any(is_remote);
        let has_remote_backend = |port: &&crate::plan::PortPlan| {
            port.serves_family(family) && (drains || port.backends.iter().any(|backend| is_remote(&backend.ip())))
        };
        let ports = REMOTE_PORTS.sets(plan.ports.iter().filter(has_remote_backend));

        // The combined size of the IP and TCP headers.
        let headers = if family == Family::V4 { 40 } else { 60 };
        Some(Self {
            family,
            device: mesh.ingress.as_ref()?.device.clone(),
            backend_nodes: nodes.flat_map(|(node, zone)| at(zone).map(move |backend| (node, backend))).collect(),
            local: ingress.local_backends.iter().filter(|(address, ..)| of_family(address)).copied().collect(),
            mss: u16::try_from(mesh.ingress_mtu().saturating_sub(headers)).unwrap_or(u16::MAX),
            ports,
            remote,
            proxy: ProxyRules::new(family, plan),
            ipv6_underlay: Ipv6UnderlayRules::new(family, plan),
        })
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let remote = |((protocol, port, address), zone): (&(Protocol, u16, IpAddr), &ConntrackZone)| {
            (
                vec![Datum::Protocol(*protocol), Datum::Port(*port), Datum::Address(*address)],
                vec![Datum::Mark(zone.mark())],
            )
        };

        let addresses: BTreeSet<IpAddr> = self.remote.keys().map(|(.., address)| *address).collect();
        let local = |(address, protocol, port): &(IpAddr, Protocol, u16)| {
            vec![Datum::Address(*address), Datum::Protocol(*protocol), Datum::Port(*port)]
        };
        let node_and_backend =
            |(node, backend): &(IpAddr, IpAddr)| vec![Datum::Address(*node), Datum::Address(*backend)];
        let fixed = [
            map(
                REMOTE_MARKS_MAP,
                &[Type::Protocol, Type::Port, Type::Address],
                &[Type::Mark],
                self.remote.iter().map(remote),
            ),
            set(
                REMOTE_BACKENDS_SET,
                &[Type::Address],
                addresses.into_iter().map(|address| vec![Datum::Address(address)]),
            ),
            set(LOCAL_BACKENDS_SET, &port_key_shape(true).0, self.local.iter().map(local)),
            set(BACKEND_NODES_SET, &[Type::Address, Type::Address], self.backend_nodes.iter().map(node_and_backend)),
        ];

        fixed
            .into_iter()
            .chain(self.ports.clone())
            .chain(self.proxy.iter().flat_map(|proxy| proxy.sets.clone()))
            .chain(self.ipv6_underlay.iter().map(Ipv6UnderlayRules::set))
            .collect()
    }

    fn match_input(&self) -> Match {
        Match::FromDevice(self.device.clone())
    }

    fn match_output(&self) -> Match {
        Match::ToDevice(self.device.clone())
    }

    pub(super) fn not_remote_backend(&self) -> Match {
        not_in_set(&[Field::Destination], REMOTE_BACKENDS_SET)
    }

    /// Returns the anti-spoofing rules for the ingress interface. They set the conntrack zone and accept any source
    /// except IPv6 link-local addresses.
    pub(super) fn antispoof_rules(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        if self.family == Family::V6 {
            let link = vec![self.match_input(), Match::FromLinkLocal];
            rules.push(rule("link-local source address", link, Action::Drop));

            // firewalld looks up the route to the source with the packet's mark, and expects the input interface.
            let leads_back = Action::Mark(ConntrackZone::NONE.mark());
            rules.push(rule("pass reverse-path filters", vec![self.match_input()], leads_back));
        }
        rules.push(rule("set the conntrack zone of the ingress node", vec![self.match_input()], Action::ZoneFromMac));
        rules.push(rule("ingress traffic from other nodes", vec![self.match_input()], Action::Accept));
        rules
    }

    /// Returns the rule that lets a local container reach a published port's backend on another node.
    pub(super) fn container_rule(&self) -> Rule {
        let matches = vec![in_set(&[Field::Destination], REMOTE_BACKENDS_SET), Match::IsDnat];
        rule("published port with a remote backend", matches, Action::Accept)
    }

    /// Returns the rule that lets a local backend reply to a client that entered at another node.
    pub(super) fn reply_rule(&self) -> Rule {
        rule("replies through the ingress node", vec![Match::Established, self.match_output()], Action::Accept)
    }

    pub(super) fn dispatch(&self) -> Rule {
        rule("ingress traffic from other nodes", vec![self.match_input()], Action::Goto(CHAIN.into()))
    }

    /// Returns the chain that restricts clients from other nodes to the published ports of local containers.
    pub(super) fn chain(&self) -> Chain {
        let published = in_set(&port_key_shape(true).1, LOCAL_BACKENDS_SET);
        let mut rules = Vec::from_iter(self.proxy.is_some().then(ProxyRules::reject_rule));
        rules.extend([
            // Drop loopback sources, because the backend would see the node's own address as the client.
            rule("forged loopback source", vec![Match::InLoopback(Field::Source)], Action::Drop),
            rule("published ports", vec![published], Action::Accept),
            rule("not published", Vec::new(), Action::Drop),
        ]);
        Chain { name: CHAIN.into(), hook: None, rules }
    }

    /// Returns the forward rules that let only published-port traffic leave through the ingress interface.
    pub(super) fn forward_rules(&self) -> [Rule; 2] {
        [
            rule("published ports with remote backends", vec![self.match_output(), Match::IsDnat], Action::Accept),
            rule("other traffic to the ingress interface", vec![self.match_output()], Action::Drop),
        ]
    }

    /// Returns the input rules that let only replies reach the host through the ingress interface.
    pub(super) fn input_rules(&self) -> [Rule; 2] {
        [
            rule("replies to the host", vec![self.match_input(), Match::Established], Action::Accept),
            rule("ingress traffic may not reach the host", vec![self.match_input()], Action::Drop),
        ]
    }

    /// Returns the SNAT rules for traffic that leaves through the ingress interface.
    ///
    /// Clients normally keep their addresses. They are masqueraded as this node if the port uses SNAT, or if a reply
    /// could not reach them. Replies cannot reach a client on this host's 127.0.0.1, a client that is itself the node
    /// on which the backend runs, or a client on a bridge, whose subnet the other node may use for a bridge too.
    pub(super) fn snat_rules(&self, family: Family, snat: impl Iterator<Item = Vec<Match>>) -> Vec<Rule> {
        let mut rules = Vec::from_iter(self.ipv6_underlay.iter().flat_map(Ipv6UnderlayRules::snat_rules));
        if family == Family::V4 {
            let loopback = vec![self.match_output(), Match::InLoopback(Field::Source)];
            rules.push(rule("host client with a loopback source address", loopback, Action::Masquerade));
        }

        let node_and_backend =
            vec![self.match_output(), in_set(&[Field::Source, Field::Destination], BACKEND_NODES_SET)];
        rules.push(rule("client is the node that runs the backend", node_and_backend, Action::Masquerade));
        let bridged = vec![self.match_output(), in_set(&[Field::Source], BRIDGED_SUBNETS)];
        rules.push(rule("client on a local network", bridged, Action::Masquerade));

        rules.extend(snat.map(|mut snat| {
            snat.insert(0, self.match_output());
            rule("published with snat", snat, Action::Masquerade)
        }));
        rules.push(rule("preserve the client address", vec![self.match_output()], Action::Accept));
        rules
    }

    /// Returns the base chains that set routing marks and clamp the TCP MSS.
    pub(super) fn base_chains(&self, prefix: &str) -> Vec<Chain> {
        let unmarked = ConntrackZone::NONE.mark();
        let reply = || vec![Match::ReplyDirection, Match::HasZone];
        let mark_reply =
            |matches| rule("route replies through the ingress node", matches, Action::MarkFromZone(unmarked));
        let from_container = [Match::FromDevices(prefix.into()), from_bridge()]
            .map(|device| mark_reply(reply().into_iter().chain([device]).collect()));

        let mark_remote: Vec<Rule> = PROTOCOLS.into_iter().flat_map(mark_remote_rules).collect();

        // The host's own packets are rerouted right after DNAT, before the backend's mark is set. Until then they get a
        // placeholder mark that has a route to any destination.
        let to_ports = REMOTE_PORTS.either().map(|condition| {
            // Match only the host's own packets, because marking a re-injected packet would reroute it.
            let matches = vec![Match::ToDevice("lo".into()), condition, Match::LocalDestination(true)];
            rule("set a placeholder mark until DNAT selects a backend", matches, Action::Mark(unmarked))
        });

        let mut own = mark_remote.clone();
        own.extend(self.proxy.iter().flat_map(ProxyRules::mark_rules));
        own.extend([
            rule("clear the placeholder mark for a local backend", vec![Match::Marked(unmarked)], Action::Mark(0)),
            mark_reply(reply()),
        ]);

        let unmark = rule("clear the mark for reverse-path filters", vec![self.match_input()], Action::Mark(0));
        let unmark = (self.family == Family::V6).then_some(unmark);
        let to_host = self.ipv6_underlay.iter().map(Ipv6UnderlayRules::reply_rule);
        let forwarded = unmark.into_iter().chain(to_host).chain(from_container).chain(mark_remote).collect();

        let syn = vec![self.match_output(), Match::IsSyn];
        let clamp = rule("clamp the MSS for tunnel overhead", syn, Action::ClampMss(self.mss));
        vec![
            chain("mark_remote", Hook::LastPrerouting, forwarded),
            chain("mark_output_first", Hook::RouteBeforeDnat, to_ports.into()),
            chain("mark_output", Hook::RouteAfterDnat, own),
            chain("clamp_mss", Hook::ManglePostrouting, vec![clamp]),
        ]
    }
}

/// Returns the rules that mark the packets of one protocol with the node that runs their backend.
///
/// They use the connection's protocol and port instead of the packet's, so that ICMP errors are routed like their
/// connection.
fn mark_remote_rules(protocol: Protocol) -> [Rule; 2] {
    // An original destination in a container network is a VIP, unless it is the node's own address there.
    let not_a_vip = [("subnets", true), (GATEWAY_ADDRESSES, false)];

    not_a_vip.map(|(set, negate)| {
        let to_port = Match::OriginalDestination { set: set.into(), negate };
        let fields = vec![Field::OriginalProtocol, Field::OriginalPort, Field::Destination];
        rule(
            "route to the node that runs the backend",
            vec![Match::OriginalProtocolIs(protocol), Match::OriginalDirection, Match::IsDnat, to_port],
            Action::MarkFromMap { fields, map: REMOTE_MARKS_MAP.into() },
        )
    })
}
