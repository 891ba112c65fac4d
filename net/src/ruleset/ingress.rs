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

use super::build::{chain, in_set, map, not_in_set, rule, set};
use super::ports::{Ports, port_key_shape};
use super::{Action, Chain, Datum, Field, Hook, Match, Rule, Set, Type};
use crate::peers::Zone;
use crate::plan::{Family, NodePlan};

/// Maps a published port and a backend on another node to the mark that routes to that node.
const AWAY: &str = "remote_backend_marks";
/// The set of remote backends without their marks. Linux 6.1 rejects a plain membership test on a map.
const LED_AWAY: &str = "remote_backends";
/// The set of local backends with their ports.
const HERE: &str = "local_backends";
/// The set that pairs each other node's address with the backends on that node.
const HOME: &str = "nodes_of_backends";
const CHAIN: &str = "from_ingress";

/// Builds the sets and rules for published-port traffic to and from other nodes.
pub(super) struct Ingress {
    family: Family,
    device: String,
    away: BTreeMap<(Protocol, u16, IpAddr), Zone>,
    here: BTreeSet<(IpAddr, Protocol, u16)>,
    home: BTreeSet<(IpAddr, IpAddr)>,
    /// The published ports that have backends on other nodes.
    ports: [Set; 2],
    segment: u16,
}

/// The names of the sets of published ports that have backends on other nodes.
const PORTS: Ports = Ports(["remote_ports_at", "remote_ports"]);

impl Ingress {
    /// Returns the builder for a plan, or `None` if the plan does not use the routing mesh.
    pub(super) fn of(family: Family, plan: &NodePlan) -> Option<Self> {
        let (mesh, crossing) = plan.crossing()?;
        let of_family = |address: &IpAddr| Family::of(*address) == family;
        let mut away = BTreeMap::new();
        for (address, ports) in crossing.away.iter().filter(|(address, _)| of_family(address)) {
            away.extend(ports.iter().map(|(protocol, port, zone)| ((*protocol, *port, *address), *zone)));
        }
        let is_away = |address: &IpAddr| of_family(address) && crossing.away.contains_key(address);
        let at = |zone: Zone| away.iter().filter(move |(_, at)| **at == zone).map(|((.., address), _)| *address);
        let nodes = mesh.peers.iter().map(|peer| (peer.endpoint.ip(), peer.zone)).filter(|(node, _)| of_family(node));
        // The plan no longer records which port a draining backend served, so include all ports.
        let drains = plan.draining.iter().any(is_away);
        let leads_away = |port: &&crate::plan::PortPlan| {
            port.is_on(family) && (drains || port.backends.iter().any(|backend| is_away(&backend.ip())))
        };
        let ports = PORTS.sets(plan.ports.iter().filter(leads_away));
        // The combined size of the IP and TCP headers.
        let headers = if family == Family::V4 { 40 } else { 60 };
        Some(Self {
            family,
            device: mesh.ingress.as_ref()?.device.clone(),
            home: nodes.flat_map(|(node, zone)| at(zone).map(move |backend| (node, backend))).collect(),
            here: crossing.here.iter().filter(|(address, ..)| of_family(address)).copied().collect(),
            segment: u16::try_from(mesh.ingress_mtu().saturating_sub(headers)).unwrap_or(u16::MAX),
            ports,
            away,
        })
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let away = |((protocol, port, address), zone): (&(Protocol, u16, IpAddr), &Zone)| {
            (
                vec![Datum::Protocol(*protocol), Datum::Port(*port), Datum::Address(*address)],
                vec![Datum::Slot(zone.mark())],
            )
        };
        let addresses: BTreeSet<IpAddr> = self.away.keys().map(|(.., address)| *address).collect();
        let here = |(address, protocol, port): &(IpAddr, Protocol, u16)| {
            vec![Datum::Address(*address), Datum::Protocol(*protocol), Datum::Port(*port)]
        };
        let home = |(node, backend): &(IpAddr, IpAddr)| vec![Datum::Address(*node), Datum::Address(*backend)];
        let fixed = [
            map(AWAY, &[Type::Protocol, Type::Port, Type::Address], &[Type::Slot], self.away.iter().map(away)),
            set(LED_AWAY, &[Type::Address], addresses.into_iter().map(|address| vec![Datum::Address(address)])),
            set(HERE, &port_key_shape(true).0, self.here.iter().map(here)),
            set(HOME, &[Type::Address, Type::Address], self.home.iter().map(home)),
        ];
        fixed.into_iter().chain(self.ports.clone()).collect()
    }

    fn comes(&self) -> Match {
        Match::FromDevice(self.device.clone())
    }

    fn goes(&self) -> Match {
        Match::ToDevice(self.device.clone())
    }

    pub(super) fn not_away(&self) -> Match {
        not_in_set(&[Field::Destination], LED_AWAY)
    }

    /// Returns the anti-spoofing rules for the ingress interface. They set the conntrack zone and accept any source
    /// except IPv6 link-local addresses.
    pub(super) fn sources(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        if self.family == Family::V6 {
            let link = vec![self.comes(), Match::FromLinkLocal];
            rules.push(rule("an address of some link", link, Action::Drop));
        }
        rules.push(rule("clients, by the node where they entered", vec![self.comes()], Action::ZoneOfLink));
        rules.push(rule("clients that entered at other nodes", vec![self.comes()], Action::Accept));
        rules
    }

    /// Returns the rule that lets a local container reach a published port's backend on another node.
    pub(super) fn asked_by_container(&self) -> Rule {
        let matches = vec![in_set(&[Field::Destination], LED_AWAY), Match::Translated];
        rule("a published port that leads to another node", matches, Action::Accept)
    }

    pub(super) fn dispatch(&self) -> Rule {
        rule("clients that entered at other nodes", vec![self.comes()], Action::Goto(CHAIN.into()))
    }

    /// Returns the chain that restricts clients from other nodes to the published ports of local containers.
    pub(super) fn chain(&self) -> Chain {
        let published = in_set(&port_key_shape(true).1, HERE);
        let rules = vec![
            // The backend would see the node's own address as the client.
            rule("forged loopback source", vec![Match::InLoopback(Field::Source)], Action::Drop),
            rule("published ports", vec![published], Action::Accept),
            rule("not published", Vec::new(), Action::Drop),
        ];
        Chain { name: CHAIN.into(), hook: None, rules }
    }

    /// Returns the forward rules that let only published-port traffic leave through the ingress interface.
    pub(super) fn forward(&self) -> [Rule; 2] {
        [
            rule("published ports that lead to other nodes", vec![self.goes(), Match::Translated], Action::Accept),
            rule("nothing else goes that way", vec![self.goes()], Action::Drop),
        ]
    }

    /// Returns the input rules that let only replies reach the host through the ingress interface.
    pub(super) fn to_the_host(&self) -> [Rule; 2] {
        [
            rule("answers to the host", vec![self.comes(), Match::Established], Action::Accept),
            rule("other nodes' clients ask containers only", vec![self.comes()], Action::Drop),
        ]
    }

    /// Returns the SNAT rules for traffic that leaves through the ingress interface.
    ///
    /// Clients keep their addresses, unless the port uses SNAT or a reply could not reach them. The latter applies to
    /// this host's 127.0.0.1 and to a node that is forwarded to its own backend. These clients are masqueraded as this
    /// node.
    pub(super) fn sources_nat(&self, family: Family, hidden: impl Iterator<Item = Vec<Match>>) -> Vec<Rule> {
        let mut rules = Vec::new();
        if family == Family::V4 {
            let loopback = vec![self.goes(), Match::InLoopback(Field::Source)];
            rules.push(rule("the host, by its loopback", loopback, Action::Masquerade));
        }
        let home = vec![self.goes(), in_set(&[Field::Source, Field::Destination], HOME)];
        rules.push(rule("a node that is led back to itself", home, Action::Masquerade));
        rules.extend(hidden.map(|mut hidden| {
            hidden.insert(0, self.goes());
            rule("published with snat", hidden, Action::Masquerade)
        }));
        rules.push(rule("clients keep their addresses", vec![self.goes()], Action::Accept));
        rules
    }

    /// Returns the base chains that set routing marks and clamp the TCP MSS.
    pub(super) fn hooks(&self, prefix: &str) -> Vec<Chain> {
        let unmarked = Zone::NONE.mark();
        let answer = || vec![Match::Back, Match::FromZone];
        let back = |matches| rule("answers leave where the client entered", matches, Action::MarkOfZone(unmarked));
        let mut from_container = answer();
        from_container.insert(0, Match::FromDevices(prefix.into()));
        let not_a_vip = || Match::OriginalDestination { set: "subnets".into(), negate: true };
        let led_away = || {
            let matches = vec![Match::Forth, Match::Translated, not_a_vip()];
            // The connection's protocol and port, not the packet's: ICMP errors must follow their connection.
            let fields = vec![Field::FirstProtocol, Field::FirstPort, Field::Destination];
            rule("on to the backend's node", matches, Action::MarkOf { fields, map: AWAY.into() })
        };
        // The host's own packets are rerouted right after DNAT, before the backend's mark is set. Until then they get a
        // placeholder mark that has a route to any destination.
        let to_ports = PORTS.either().map(|condition| {
            // Only the host's own packets: marking a re-injected packet would reroute it.
            let matches = vec![Match::ToDevice("lo".into()), condition, Match::Local(true)];
            rule("which way is not known yet", matches, Action::Mark(unmarked))
        });
        let own =
            vec![led_away(), rule("to a backend here", vec![Match::Marked(unmarked)], Action::Mark(0)), back(answer())];
        let begins = vec![self.goes(), Match::Is(Protocol::Tcp), Match::IsSyn];
        let clamp = rule("room for what is put around packets", begins, Action::ClampSegments(self.segment));
        vec![
            chain("mark_answers", Hook::ManglePrerouting, vec![back(from_container)]),
            chain("mark_remote", Hook::AfterDnat, vec![led_away()]),
            chain("mark_output_first", Hook::RouteBeforeDnat, to_ports.into()),
            chain("mark_output", Hook::RouteAfterDnat, own),
            chain("clamp_mss", Hook::ManglePostrouting, vec![clamp]),
        ]
    }
}
