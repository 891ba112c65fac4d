//! The ingress interface, which forwards published-port traffic to other nodes, and its fwmark policy routes.

use std::collections::BTreeSet;

use model::IpSubnet;

use super::link_conf::{SRC_VALID_MARK, container_conf};
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink::{self, MarkRule};
use super::socket::Netlink;
use super::sysctl_if_present;
use crate::Error;
use crate::peers::{ANONYMOUS_SOURCE, ConntrackZone, LOCAL_MAC, TRANSIT_SOURCE};
use crate::plan::{Family, LinkProperty, NodeKey};
use crate::tun;

/// Creates the ingress interface if it does not exist, configures it, and adds the missing routes and rules for
/// `zones`. The interface persists when netd exits.
pub fn ensure_ingress(key: &NodeKey, device: &str, mtu: u32, zones: &BTreeSet<ConntrackZone>) -> Result<(), Error> {
    let socket = Netlink::route()?;
    if rtnetlink::find(&socket, device)?.is_none() {
        tun::create(device, tun::Kind::Tap)?;
    }

    let found = rtnetlink::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
    let has_ipv6 = super::has_ipv6();
    if has_ipv6 {
        // Enable IPv6 even if it is disabled by default for new interfaces.
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), "0")?;
    }

    let mut batch = Batch::default();
    rtnetlink::set_mac_address(&mut batch, &found, LOCAL_MAC);
    rtnetlink::set_mtu(&mut batch, found.index, mtu);
    rtnetlink::configure(&mut batch, found.index, &[&container_conf()[..], &[(SRC_VALID_MARK, 1)]].concat());
    if has_ipv6 {
        rtnetlink::disable_ipv6_addr_gen(&mut batch, found.index);
    }

    rtnetlink::set_up(&mut batch, found.index);
    socket.execute(&batch, &[])?;
    rtnetlink::add_placeholder_address(&socket, found.index)?;

    // The proxy's replies to other proxies need a route before they get their mark. Reverse-path filtering
    // needs one to both sources.
    let mut batch = Batch::default();
    for source in [TRANSIT_SOURCE, ANONYMOUS_SOURCE] {
        route::add_route(&mut batch, &Route::to(rtnetlink::host_subnet(source)?, found.index));
    }
    socket.execute(&batch, &[])?;

    let families = super::enabled_families();
    for (&zone, &family) in zones.iter().flat_map(|zone| families.iter().map(move |family| (zone, family))) {
        socket.execute(&zone_routes(found.index, zone, family)?, &[])?;
        let mut batch = Batch::default();
        rtnetlink::add_rule(&mut batch, rule(key, zone, family));
        socket.execute(&batch, &[libc::EEXIST])?;
    }
    Ok(())
}

/// Returns what [`ensure_ingress`] relies on.
pub fn ingress_properties(mtu: u32, zones: &BTreeSet<ConntrackZone>) -> BTreeSet<LinkProperty> {
    use LinkProperty::{
        AcceptsAnySource, Address, Forwards, IgnoresRouterAdvertisements, Mac, Mtu, Neighbour, RoutesLoopback,
    };

    let mut all = BTreeSet::from([Mac(LOCAL_MAC), Mtu(mtu), Address(rtnetlink::PLACEHOLDER)]);
    all.extend([Forwards, AcceptsAnySource, RoutesLoopback, IgnoresRouterAdvertisements]);
    for family in super::enabled_families() {
        all.extend(zones.iter().filter(|zone| !zone.is_none()).map(|zone| Neighbour(family.zone_next_hop(*zone))));
    }
    all
}

/// Builds the requests that fill the routing table for the fwmark of `zone`. The table has one default route: through
/// the zone's next hop, or directly through the interface if the destination node is not known yet.
fn zone_routes(device: u32, zone: ConntrackZone, family: Family) -> Result<Batch, Error> {
    let all = IpSubnet::new(family.unspecified(), 0).ok_or(Error::Malformed { what: "a route" })?;
    let via = (!zone.is_none()).then(|| family.zone_next_hop(zone));
    let mut batch = Batch::default();
    if let Some(next_hop) = via {
        rtnetlink::add_neighbour(&mut batch, device, next_hop, zone.mac());
    }
    route::add_route(&mut batch, &Route { via, table: Some(zone.mark()), ..Route::to(all, device) });
    Ok(batch)
}

fn rule(key: &NodeKey, zone: ConntrackZone, family: Family) -> MarkRule {
    MarkRule { family, mark: zone.mark(), priority: key.rule_priority() }
}

/// Removes the fwmark rules of a zone. The zone's routes become unused and are deleted with the ingress interface.
/// Succeeds if the rules do not exist.
pub fn remove_zone_rules(key: &NodeKey, zone: ConntrackZone) -> Result<(), Error> {
    let socket = Netlink::route()?;
    for family in Family::ALL {
        let mut batch = Batch::default();
        rtnetlink::remove_rule(&mut batch, rule(key, zone, family));

        // Each request removes one rule, and the same rule can exist with several protocols.
        loop {
            match socket.execute(&batch, &[]) {
                Ok(()) => {}
                Err(error) if matches!(error.errno(), Some(libc::ENOENT | libc::EAFNOSUPPORT)) => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}
