//! The ingress interface, which forwards published-port traffic to other nodes, and its fwmark policy routes.

use std::collections::BTreeSet;

use model::IpSubnet;

use super::attach::host_side_here;
use super::link::{self, MarkRule, Route};
use super::message::Batch;
use super::socket::Netlink;
use super::sysctl_if_present;
use crate::Error;
use crate::mesh::tun;
use crate::peers::{OWN_LINK, Zone};
use crate::plan::{Family, NodeKey};

/// Creates the ingress interface if it does not exist, configures it, and adds the missing routes and rules for
/// `zones`. The interface persists when netd exits.
pub fn ensure_ingress(key: &NodeKey, device: &str, mtu: u32, ways: &BTreeSet<Zone>) -> Result<(), Error> {
    let socket = Netlink::route()?;
    if link::find(&socket, device)?.is_none() {
        tun::create(device, tun::Kind::Frames)?;
    }
    let found = link::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
    let six = super::has_ipv6();
    if six {
        // Enable IPv6 even if it is disabled by default for new interfaces.
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), "0")?;
    }
    let mut batch = Batch::default();
    link::set_mtu(&mut batch, found.index, mtu);
    link::set_link_address(&mut batch, found.index, OWN_LINK);
    link::configure(&mut batch, found.index, &host_side_here());
    if six {
        link::no_address_of_its_own(&mut batch, found.index);
    }
    link::set_up(&mut batch, found.index);
    socket.execute(&batch, &[])?;
    link::take_from_everywhere(&socket, found.index)?;
    let families = || Family::ALL.into_iter().filter(|family| six || *family == Family::V4);
    for (zone, family) in ways.iter().flat_map(|zone| families().map(|family| (*zone, family))) {
        socket.execute(&way(found.index, zone, family)?, &[])?;
        let mut batch = Batch::default();
        link::add_rule(&mut batch, rule(key, zone, family));
        socket.execute(&batch, &[libc::EEXIST])?;
    }
    Ok(())
}

/// Builds the routing table for a zone's mark. It has a default route through the zone's next hop, or directly through
/// the interface if the destination node is not known yet.
fn way(device: u32, zone: Zone, family: Family) -> Result<Batch, Error> {
    let all = IpSubnet::new(family.unspecified(), 0).ok_or(Error::Malformed { what: "a route" })?;
    let via = (!zone.is_none()).then(|| zone.next_hop(family));
    let mut batch = Batch::default();
    if let Some(next_hop) = via {
        link::add_neighbour(&mut batch, device, next_hop, zone.link_address());
    }
    link::add_route(&mut batch, &Route { via, table: Some(zone.mark()), ..Route::to(all, device) });
    Ok(batch)
}

fn rule(key: &NodeKey, zone: Zone, family: Family) -> MarkRule {
    MarkRule { family, mark: zone.mark(), priority: key.rule_priority() }
}

/// Removes the fwmark rules of a zone. Its routes become unused and are deleted with the interface. Succeeds if the
/// rules do not exist.
pub fn remove_way(key: &NodeKey, zone: Zone) -> Result<(), Error> {
    let socket = Netlink::route()?;
    for family in Family::ALL {
        let mut batch = Batch::default();
        link::remove_rule(&mut batch, rule(key, zone, family));
        socket.execute(&batch, &[libc::ENOENT, libc::EAFNOSUPPORT])?;
    }
    Ok(())
}
