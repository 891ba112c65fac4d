//! Rules that keep containers away from cloud metadata endpoints and from ports of the host. Pure.
//!
//! A compromised container is already behind the node's firewall. Without these rules it could reach the daemon, and
//! the addresses at which a cloud provider serves credentials. Confined containers, and those on internal overlay
//! networks, cannot reach other services of the host either.

use std::net::IpAddr;

use model::{IpSubnet, NetworkDriver, Protocol};

use super::parts::{REJECT_CHAIN, in_set, not_in_set, rule, set};
use super::ports::PortSets;
use super::{Action, Chain, Datum, Field, Match, Rule, Set, Type};
use crate::peers::tunnel_subnet;
use crate::plan::{AttachmentPlan, Family, HostAccess, NodePlan};

/// The published ports of this node, whether forwarded by DNAT or proxied by netd, and the HTTP proxy's ports.
pub(super) const PUBLISHED_PORTS: PortSets = PortSets(["published_at", "published"]);
/// The set of containers that may reach all ports of the host.
const HOST_ACCESS_SET: &str = "host_access";
/// The set of containers on routed networks that may reach the host's ports, except for the daemon's.
const HOST_CLIENTS_SET: &str = "host_clients";
/// The set of cloud metadata prefixes.
const METADATA_SET: &str = "metadata";
/// The set of allowed pairs of container address and metadata address.
const METADATA_ACCESS_SET: &str = "metadata_access";
/// The set of DNS ports. Several clouds serve DNS at their metadata address, and so do some hosts, so these ports are
/// open to all containers with external access.
const DNS_PORTS_SET: &str = "dns_ports";
/// The set of ports on which the daemon and the mesh listen.
const DAEMON_PORTS_SET: &str = "daemon_ports";
const PORT_TYPES: [Type; 2] = [Type::Protocol, Type::Port];
const PORT_FIELDS: [Field; 2] = [Field::Protocol, Field::Port];

/// A destination that containers reach only with a grant in `extra_hosts`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protected {
    Metadata,
    DaemonPort,
}

impl Protected {
    pub const ALL: [Self; 2] = [Self::Metadata, Self::DaemonPort];

    /// Returns the name of the chain that counts and rejects packets to the destination.
    pub(crate) const fn chain_name(self) -> &'static str {
        match self {
            Self::Metadata => "reject_metadata",
            Self::DaemonPort => "reject_daemon_port",
        }
    }

    pub(super) fn chain(self) -> Chain {
        let rules = vec![
            rule("the daemon logs a warning when this count grows", Vec::new(), Action::Count),
            rule("not granted in extra_hosts", Vec::new(), Action::Goto(REJECT_CHAIN.into())),
        ];
        Chain { name: self.chain_name().into(), hook: None, rules }
    }

    pub(super) fn reject(self) -> Action {
        Action::Goto(self.chain_name().into())
    }

    pub(super) fn destination(self) -> Match {
        match self {
            Self::Metadata => in_set(&[Field::Destination], METADATA_SET),
            Self::DaemonPort => in_set(&PORT_FIELDS, DAEMON_PORTS_SET),
        }
    }
}

fn metadata_prefixes(family: Family) -> impl Iterator<Item = IpSubnet> {
    model::confinement::metadata_prefixes(matches!(family, Family::V4))
}

fn granted_metadata(family: Family, access: &HostAccess) -> impl Iterator<Item = IpAddr> {
    access.link.iter().copied().filter(move |to| metadata_prefixes(family).any(|prefix| prefix.contains(*to)))
}

/// Returns whether a container may reach a [`Protected`] destination.
pub(super) fn has_grant(family: Family, access: &HostAccess) -> bool {
    access.host || granted_metadata(family, access).next().is_some()
}

fn port_element((protocol, port): (Protocol, u16)) -> Vec<Datum> {
    vec![Datum::Protocol(protocol), Datum::Port(port)]
}

/// Returns the sets that [`Protected::destination`] refers to.
pub(super) fn protected_sets(family: Family, plan: &NodePlan) -> [Set; 2] {
    let mesh = plan.mesh.iter().map(|mesh| (Protocol::Udp, mesh.mesh.port));
    let ports = plan.daemon_ports.iter().map(|port| (Protocol::Tcp, *port)).chain(mesh);
    [
        set(METADATA_SET, &[Type::Prefix], metadata_prefixes(family).map(|prefix| vec![Datum::Prefix(prefix)])),
        set(DAEMON_PORTS_SET, &PORT_TYPES, ports.map(port_element)),
    ]
}

pub(super) fn has_host_access() -> Match {
    in_set(&[Field::Source], HOST_ACCESS_SET)
}

fn is_host_client(plan: &NodePlan, attachment: &AttachmentPlan) -> bool {
    let network = plan.network(attachment.network);
    attachment.host_access.services && network.is_some_and(|it| it.link == NetworkDriver::Routed && !it.internal)
}

pub(super) fn sets(family: Family, plan: &NodePlan) -> impl Iterator<Item = Set> {
    let own = || plan.attachments.iter().filter_map(|attachment| Some((attachment, attachment.address(family)?)));
    let host_access =
        own().filter(|(attachment, _)| attachment.host_access.host).map(|(_, address)| vec![Datum::Address(address)]);
    let host_clients = own()
        .filter(|(attachment, _)| is_host_client(plan, attachment))
        .map(|(_, address)| vec![Datum::Address(address)]);
    let metadata_access = own().flat_map(|(attachment, address)| {
        granted_metadata(family, &attachment.host_access)
            .map(move |to| vec![Datum::Address(address), Datum::Address(to)])
    });
    let more = [
        set(HOST_ACCESS_SET, &[Type::Address], host_access),
        set(HOST_CLIENTS_SET, &[Type::Address], host_clients),
        set(METADATA_ACCESS_SET, &[Type::Address, Type::Address], metadata_access),
        set(DNS_PORTS_SET, &PORT_TYPES, [(Protocol::Tcp, 53), (Protocol::Udp, 53)].into_iter().map(port_element)),
    ];

    let proxy_ports = super::proxy::ports(plan);
    let published =
        PUBLISHED_PORTS.sets(plan.ports.iter().chain(&proxy_ports).filter(move |port| port.serves_family(family)));
    published.into_iter().chain(protected_sets(family, plan)).chain(more)
}

/// Returns the rule that rejects traffic to cloud metadata endpoints. It must precede the rule that accepts outbound
/// traffic.
pub(super) fn metadata_rule() -> Rule {
    let matches = vec![
        Protected::Metadata.destination(),
        not_in_set(&[Field::Source, Field::Destination], METADATA_ACCESS_SET),
        not_in_set(&PORT_FIELDS, DNS_PORTS_SET),
    ];
    rule("cloud metadata endpoint not listed in extra_hosts", matches, Protected::Metadata.reject())
}

/// Returns the input rules for traffic to the host from routed networks.
///
/// A container with [`HostAccess::services`] reaches what it would reach from a bridge. The anti-spoofing rules have
/// tied it to its source address. Everything else is left to [`input_rules`].
pub(super) fn routed_input_rules(family: Family, device_prefix: &str) -> Vec<Rule> {
    let ours = Match::FromDevices(device_prefix.into());
    let client = || vec![ours.clone(), in_set(&[Field::Source], HOST_CLIENTS_SET)];
    let mut rules = Vec::new();

    if let Some(tunnel) = tunnel_subnet().filter(|_| family == Family::V6) {
        let mut to_tunnel = client();
        to_tunnel.push(Match::InPrefix(Field::Destination, tunnel));
        rules.push(rule("only nodes may use a mesh endpoint", to_tunnel, Action::Drop));
    }

    let mut to_service = client();
    to_service.push(not_in_set(&PORT_FIELDS, DAEMON_PORTS_SET));
    // The host may have a metadata address itself, or redirect it to a local proxy.
    to_service.push(Match::OriginalDestination { set: METADATA_SET.into(), negate: true });
    rules.push(rule("services of the host", to_service, Action::Accept));

    rules.extend(input_rules(&ours, in_set(&[Field::Source], "outbound")));
    rules
}

/// Returns the input rules for traffic to the host from the containers that `from` matches.
///
/// They accept replies, published ports, DNS and containers with host access, and reject all other TCP, UDP and SCTP.
/// Neighbour discovery and ping are not affected. DNS also requires `has_external_access`.
pub(super) fn input_rules(from: &Match, has_external_access: Match) -> Vec<Rule> {
    let ours = |conditions: &[Match]| [std::slice::from_ref(from), conditions].concat();
    let dns = [in_set(&PORT_FIELDS, DNS_PORTS_SET), has_external_access];
    let mut rules = vec![
        rule("replies to the host", ours(&[Match::Established]), Action::Accept),
        rule("extra_hosts has host-gateway", ours(&[has_host_access()]), Action::Accept),
        rule("a DNS server on the host", ours(&dns), Action::Accept),
    ];
    rules.extend(PUBLISHED_PORTS.either().map(|port| rule("published ports", ours(&[port]), Action::Accept)));
    let rejected = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].map(Match::ProtocolIs);
    rules.extend(rejected.map(|protocol| rule("host ports", ours(&[protocol]), Action::Goto(REJECT_CHAIN.into()))));
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures;

    #[test]
    fn host_services_need_a_grant_and_a_network_that_is_not_internal() {
        let mut plan = fixtures::plan();
        plan.networks = vec![fixtures::network(1, false), fixtures::network(2, true)];
        plan.attachments = [(5, 1), (6, 1), (7, 2)].map(|(c, n)| fixtures::attachment(c, n, "eth0")).into();
        plan.attachments[1..].iter_mut().for_each(|on| on.host_access.services = true);

        let clients = sets(Family::V4, &plan).find(|it| it.name == HOST_CLIENTS_SET).unwrap();
        let keys = Vec::from_iter(clients.elements.into_iter().flat_map(|it| it.key));
        assert_eq!(keys, [Datum::Address([10, 1, 0, 6].into())]);
    }
}
