//! The sysctls of the node's interfaces, and reading every [`LinkProperty`] back from the kernel.

use std::collections::{BTreeMap, BTreeSet};

use libc::{IFLA_AF_SPEC, IFLA_IFNAME, IFLA_MTU, NDA_DST, NUD_PERMANENT, RTM_GETLINK, RTM_GETNEIGH};

use super::dump;
use super::message::{NLM_F_DUMP, attribute, read_ip, read_text, read_u16, read_u32};
use super::rtnetlink::{IFF_UP, LINK_HEADER_LEN, NEIGHBOUR_HEADER_LEN, family_number, link_header, read_mac};
use super::socket::Netlink;
use crate::Error;
use crate::plan::{Family, LinkProperties, LinkProperty};

/// The numbers of an interface's IPv4 settings, from `linux/ip.h`.
const FORWARDING: u16 = 1;
const SEND_REDIRECTS: u16 = 6;
const RP_FILTER: u16 = 8;
const ARP_IGNORE: u16 = 19;
/// Makes reverse-path filtering look up the source with the packet's mark.
pub(super) const SRC_VALID_MARK: u16 = 24;
const ROUTE_LOCALNET: u16 = 26;

/// The indexes of an interface's IPv6 settings, from `linux/ipv6.h`.
const ACCEPT_RA: usize = 3;
const DISABLE_IPV6: usize = 26;

/// Values of `rp_filter`. The larger of the interface's value and that of `conf.all` applies.
const STRICT: u32 = 1;
const LOOSE: u32 = 2;
/// The value of `arp_ignore` that hides only 127.0.0.0/8. It overrides 1 and 2 in `conf.all`, by being larger.
const HIDE_HOST_SCOPE: u32 = 3;

/// The settings of interfaces that carry only other machines' packets. Reverse-path filtering is loose, because
/// nftables checks the sources. No ICMP redirects are sent, because the traffic is meant to pass through the host.
pub(super) const TRANSIT_CONF: [(u16, u32); 3] = [(FORWARDING, 1), (SEND_REDIRECTS, 0), (RP_FILTER, LOOSE)];

/// Returns the settings of interfaces that lead to containers. They also allow 127.0.0.1 as a source, and answer ARP
/// requests for the next hop on `lo`. Reverse-path filtering is off if the host allows it, which saves a route lookup.
pub(super) fn container_conf() -> [(u16, u32); 5] {
    let rp_filter = if global_setting("rp_filter") == 0 { 0 } else { LOOSE };
    [(FORWARDING, 1), (SEND_REDIRECTS, 0), (RP_FILTER, rp_filter), (ROUTE_LOCALNET, 1), (ARP_IGNORE, HIDE_HOST_SCOPE)]
}

/// Switches `lo` from strict to loose reverse-path filtering.
pub(super) fn loosen_loopback() -> Result<(), Error> {
    let own = super::read_sysctl("net/ipv4/conf/lo/rp_filter").unwrap_or_default();
    if own.max(global_setting("rp_filter")) == STRICT {
        super::sysctl("net/ipv4/conf/lo/rp_filter", "2")
    } else {
        Ok(())
    }
}

fn global_setting(name: &str) -> u32 {
    super::read_sysctl(&format!("net/ipv4/conf/all/{name}")).unwrap_or_default()
}

/// The values in `net.ipv4.conf.all`.
struct GlobalConf {
    forwarding: u32,
    rp_filter: u32,
    arp_ignore: u32,
    route_localnet: u32,
}

/// Reads the properties of the interfaces in `needed` that are up.
///
/// # Errors
/// Fails if the kernel cannot be queried.
pub fn read_link_properties(needed: &LinkProperties) -> Result<LinkProperties, Error> {
    let socket = Netlink::route()?;
    let global = GlobalConf {
        forwarding: global_setting("forwarding"),
        rp_filter: global_setting("rp_filter"),
        arp_ignore: global_setting("arp_ignore"),
        route_localnet: global_setting("route_localnet"),
    };

    let mut links = BTreeMap::new();
    let read_link = |payload: &[u8]| {
        let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
        let name = attribute(attributes, IFLA_IFNAME).map(read_text).filter(|name| needed.contains_key(name));
        let is_up = read_u32(payload, 8).is_some_and(|flags| flags & IFF_UP != 0);
        if let Some((index, name)) = read_u32(payload, 4).zip(name).filter(|_| is_up) {
            links.insert(index, (name, own_properties(attributes, &global)));
        }
    };
    socket.query("interfaces", RTM_GETLINK, NLM_F_DUMP, &link_header(0, 0, 0), |_| {}, read_link)?;

    let mut add = |index: u32, property| {
        if let Some((_, properties)) = links.get_mut(&index) {
            properties.insert(property);
        }
    };
    dump::addresses(&socket, |found| add(found.index, LinkProperty::Address(found.address)))?;
    dump::own_routes(&socket, |index, to| add(index, LinkProperty::Route(to.network())))?;
    permanent_neighbours(&socket, &mut add)?;
    Ok(links.into_values().collect())
}

/// Returns the properties among the attributes of a link message.
fn own_properties(attributes: &[u8], global: &GlobalConf) -> BTreeSet<LinkProperty> {
    let conf =
        |family, kind| attribute(attribute(attribute(attributes, IFLA_AF_SPEC)?, family_number(family).into())?, kind);
    // `IFLA_INET_CONF` and `IFLA_INET6_CONF` are arrays of 32-bit values. The IPv4 numbers start at 1.
    let ipv4 = |number: u16| conf(Family::V4, 1).and_then(|all| read_u32(all, 4 * usize::from(number - 1)));
    let ipv4 = |number| ipv4(number).unwrap_or_default();
    let ipv6 = |index: usize| conf(Family::V6, 2).and_then(|all| read_u32(all, 4 * index)).unwrap_or_default();

    let settings = [
        // If forwarding is off everywhere, that is reported once.
        (LinkProperty::Forwards, ipv4(FORWARDING) != 0 || global.forwarding == 0),
        (LinkProperty::AcceptsAnySource, ipv4(RP_FILTER).max(global.rp_filter) != STRICT),
        (LinkProperty::RoutesLoopback, ipv4(ROUTE_LOCALNET).max(global.route_localnet) != 0),
        (LinkProperty::AnswersArp, !matches!(ipv4(ARP_IGNORE).max(global.arp_ignore), 1 | 2)),
        (LinkProperty::IgnoresRouterAdvertisements, ipv6(ACCEPT_RA) == 0 || ipv6(DISABLE_IPV6) != 0),
    ];

    let mtu = attribute(attributes, IFLA_MTU).and_then(|value| read_u32(value, 0));
    let held = settings.into_iter().filter_map(|(property, holds)| holds.then_some(property));
    held.chain(read_mac(attributes).map(LinkProperty::Mac)).chain(mtu.map(LinkProperty::Mtu)).collect()
}

fn permanent_neighbours(socket: &Netlink, mut each: impl FnMut(u32, LinkProperty)) -> Result<(), Error> {
    let read_entry = |payload: &[u8]| {
        let is_permanent = read_u16(payload, 8).is_some_and(|state| state & NUD_PERMANENT != 0);
        let address = payload.get(NEIGHBOUR_HEADER_LEN..).and_then(|it| attribute(it, NDA_DST)).and_then(read_ip);
        if let Some((index, address)) = read_u32(payload, 4).zip(address).filter(|_| is_permanent) {
            each(index, LinkProperty::Neighbour(address));
        }
    };
    socket.query("neighbours", RTM_GETNEIGH, NLM_F_DUMP, &[0; NEIGHBOUR_HEADER_LEN], |_| {}, read_entry)
}
