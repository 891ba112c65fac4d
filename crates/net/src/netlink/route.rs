//! Builders for the rtnetlink messages that add and remove routes.

use std::net::IpAddr;

use libc::{
    RT_SCOPE_LINK, RT_TABLE_MAIN, RTA_DST, RTA_GATEWAY, RTA_OIF, RTA_PREFSRC, RTA_PRIORITY, RTA_TABLE, RTM_DELROUTE,
    RTM_NEWROUTE, RTN_LOCAL, RTN_UNICAST, RTN_UNREACHABLE, RTPROT_BOOT,
};
use model::IpSubnet;

use super::message::{Batch, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, octets};
use super::rtnetlink::{LOOPBACK, ROUTE_HEADER_LEN, ROUTE_PROTOCOL, family_number};
use super::socket::Netlink;
use crate::Error;
use crate::plan::Family;

/// A route to add or remove.
pub(super) struct Route {
    pub(super) destination: IpSubnet,
    pub(super) device: u32,
    /// The next hop. Unless the route is plain, it is treated as on-link, regardless of other routes.
    pub(super) via: Option<IpAddr>,
    pub(super) source: Option<IpAddr>,
    /// The route metric. Lower values are preferred.
    pub(super) metric: u32,
    /// The routing table, or `None` for the main table.
    pub(super) table: Option<u32>,
    /// Whether the route looks like one from `ip route add`, without Orca's protocol number and the `onlink` flag.
    /// Scripts in containers parse the output of `ip route`.
    pub(super) is_plain: bool,
}

impl Route {
    /// Creates an on-link route to `destination` through the interface with index `device`.
    pub(super) const fn to(destination: IpSubnet, device: u32) -> Self {
        Self { destination, device, via: None, source: None, metric: 0, table: None, is_plain: false }
    }
}

/// Adds a route or replaces the one with the same destination and metric.
pub(super) fn add_route(batch: &mut Batch, route: &Route) {
    let label = format!("add the route to {}", route.destination);
    route_message(batch, label, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, route);
}

/// Adds a route on the host, or replaces an Orca route with the same destination.
///
/// # Errors
/// Returns [`Error::RouteConflict`] if a route that Orca did not create is in the way. That route is left unchanged.
pub(super) fn add_host_route(socket: &Netlink, route: &Route) -> Result<(), Error> {
    let mut batch = Batch::default();
    let label = format!("add the route to {}", route.destination);
    route_message(&mut batch, label, RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, route);
    match socket.execute(&batch, &[]) {
        Err(Error::KernelRejected { source, .. }) if source.raw_os_error() == Some(libc::EEXIST) => {}
        result => return result,
    }

    if let Some(device) = super::dump::foreign_route_device(socket, route.destination)? {
        return Err(Error::RouteConflict { subnet: route.destination, device });
    }

    let mut batch = Batch::default();
    add_route(&mut batch, route);
    socket.execute(&batch, &[])
}

/// Adds a route to `table` that treats every destination as local.
pub(super) fn add_local_default(batch: &mut Batch, family: Family, table: u32) {
    let mut header = [0; ROUTE_HEADER_LEN];
    header[..8].copy_from_slice(&[family_number(family), 0, 0, 0, 0, ROUTE_PROTOCOL, libc::RT_SCOPE_HOST, RTN_LOCAL]);
    batch.message("add a local default route", RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK, &header, |a| {
        a.number(RTA_OIF, LOOPBACK);
        a.number(RTA_TABLE, table);
    });
}

/// Removes a route.
pub(super) fn remove_route(batch: &mut Batch, route: &Route) {
    route_message(batch, format!("remove the route to {}", route.destination), RTM_DELROUTE, 0, route);
}

fn route_message(batch: &mut Batch, label: String, kind: u16, flags: u16, route: &Route) {
    const RTNH_F_ONLINK: u32 = 4;

    let family = Family::of(route.destination.network());
    let scope = if route.via.is_some() { 0 } else { RT_SCOPE_LINK };
    // An IPv6 next hop is link-local, so it is always on-link.
    let onlink = if route.via.is_some() && family == Family::V4 && !route.is_plain { RTNH_F_ONLINK } else { 0 };

    // IPv6 routes packets to the loopback interface only if they are for a local address.
    let route_type =
        match (family == Family::V6 && route.device == LOOPBACK, route.destination.prefix() == family.width()) {
            (false, _) => RTN_UNICAST,
            (true, true) => RTN_LOCAL,
            (true, false) => RTN_UNREACHABLE,
        };

    let mut header = [0; ROUTE_HEADER_LEN];
    header[..8].copy_from_slice(&[
        family_number(family),
        route.destination.prefix(),
        0,
        0,
        if route.table.is_some() { 0 } else { RT_TABLE_MAIN },
        if route.is_plain { RTPROT_BOOT } else { ROUTE_PROTOCOL },
        scope,
        route_type,
    ]);

    header[8..].copy_from_slice(&onlink.to_ne_bytes());
    batch.message(label, kind, flags | NLM_F_ACK, &header, |a| {
        a.bytes(RTA_DST, &octets(route.destination.network()));
        a.number(RTA_OIF, route.device);
        if let Some(via) = route.via {
            a.bytes(RTA_GATEWAY, &octets(via));
        }
        if route.metric != 0 {
            a.number(RTA_PRIORITY, route.metric);
        }
        if let Some(source) = route.source {
            a.bytes(RTA_PREFSRC, &octets(source));
        }
        if let Some(table) = route.table {
            a.number(RTA_TABLE, table);
        }
    });
}
