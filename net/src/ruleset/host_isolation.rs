//! Rules that keep containers away from the host's own ports and from cloud metadata endpoints. Pure.
//!
//! A compromised container is already behind the node's firewall. Without these rules it could reach services meant
//! only for the host, and the addresses at which a cloud provider serves credentials.

use std::net::{IpAddr, Ipv4Addr};

use model::{IpSubnet, Protocol};

use super::build::{REJECT_CHAIN, in_set, not_in_set, rule, set};
use super::ports::{PortSets, port_key_shape};
use super::{Action, Datum, Field, Match, Rule, Set, Type};
use crate::plan::{Family, NodePlan};

/// The published ports of this node, whether forwarded by DNAT or proxied by netd.
pub(super) const PUBLISHED_PORTS: PortSets = PortSets(["published_at", "published"]);
/// The set of containers that may reach the host's own ports.
const HOST_ACCESS_SET: &str = "host_access";
/// The set of cloud metadata prefixes.
const METADATA_SET: &str = "metadata";
/// The set of allowed pairs of container address and metadata address.
const METADATA_ACCESS_SET: &str = "metadata_access";
/// The set of DNS ports on metadata addresses, which all containers may reach.
const METADATA_DNS_SET: &str = "metadata_names";
/// Azure's metadata address. It is also Azure's DNS server, which containers may be configured to use.
const AZURE: IpAddr = IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16));

/// Returns the prefixes at which cloud providers serve instance metadata, including credentials.
///
/// These are all IPv4 link-local addresses (RFC 3927), and the additional addresses of Alibaba, Azure, Oracle, AWS,
/// Google and Scaleway.
fn metadata_prefixes(family: Family) -> impl Iterator<Item = IpSubnet> {
    let prefixes: &[&str] = match family {
        Family::V4 => &["169.254.0.0/16", "100.100.100.200/32", "168.63.129.16/32", "192.0.0.192/32"],
        Family::V6 => &["fd00:ec2::/32", "fd20:ce::254/128", "fd00:c1::a9fe:a9fe/128", "fd00:42::42/128"],
    };
    prefixes.iter().filter_map(|prefix| prefix.parse().ok())
}

pub(super) fn sets(family: Family, plan: &NodePlan) -> impl Iterator<Item = Set> {
    let own = || plan.attachments.iter().filter_map(|attachment| Some((attachment, attachment.address(family)?)));
    let host_access =
        own().filter(|(attachment, _)| attachment.host_access.host).map(|(_, address)| vec![Datum::Address(address)]);
    let metadata_access = own().flat_map(|(attachment, address)| {
        let is_metadata = |to: &&IpAddr| metadata_prefixes(family).any(|prefix| prefix.contains(**to));
        attachment
            .host_access
            .link
            .iter()
            .filter(is_metadata)
            .map(move |to| vec![Datum::Address(address), Datum::Address(*to)])
    });
    let dns = [Protocol::Tcp, Protocol::Udp].into_iter().filter(|_| family == Family::V4);
    let dns = dns.map(|protocol| vec![Datum::Address(AZURE), Datum::Protocol(protocol), Datum::Port(53)]);
    let more = [
        set(HOST_ACCESS_SET, &[Type::Address], host_access),
        set(METADATA_SET, &[Type::Prefix], metadata_prefixes(family).map(|prefix| vec![Datum::Prefix(prefix)])),
        set(METADATA_ACCESS_SET, &[Type::Address, Type::Address], metadata_access),
        set(METADATA_DNS_SET, &port_key_shape(true).0, dns),
    ];
    PUBLISHED_PORTS.sets(plan.ports.iter().filter(move |port| port.serves_family(family))).into_iter().chain(more)
}

/// Returns the rule that rejects traffic to cloud metadata endpoints. It must precede the rule that accepts outbound
/// traffic.
pub(super) fn metadata_rule() -> Rule {
    let matches = vec![
        in_set(&[Field::Destination], METADATA_SET),
        not_in_set(&[Field::Source, Field::Destination], METADATA_ACCESS_SET),
        not_in_set(&port_key_shape(true).1, METADATA_DNS_SET),
    ];
    rule("cloud metadata endpoint not listed in extra_hosts", matches, Action::Goto(REJECT_CHAIN.into()))
}

/// Returns the input rules for traffic from containers to the host.
///
/// They accept replies, published ports and containers with host access, and reject all other TCP, UDP and SCTP.
/// Neighbour discovery and ping are not affected.
pub(super) fn input_rules(prefix: &str) -> Vec<Rule> {
    let ours = |condition| vec![Match::FromDevices(prefix.into()), condition];
    let accepted = [
        ("replies to the host", Match::Established),
        ("extra_hosts has host-gateway", in_set(&[Field::Source], HOST_ACCESS_SET)),
    ];
    let accepted = accepted.into_iter().chain(PUBLISHED_PORTS.either().map(|condition| ("published ports", condition)));
    let accepted = accepted.map(|(comment, condition)| rule(comment, ours(condition), Action::Accept));
    let rejected = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].map(Match::ProtocolIs);
    let rejected = rejected.map(|condition| rule("host ports", ours(condition), Action::Goto(REJECT_CHAIN.into())));
    accepted.chain(rejected).collect()
}
