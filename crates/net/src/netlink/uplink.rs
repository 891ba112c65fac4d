//! Configures the uplink and the routes of a private node namespace.

use std::collections::BTreeSet;

use model::IpSubnet;

use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink::{self, Address, MarkRule};
use super::socket::Netlink;
use super::{bridge, dump};
use crate::Error;
use crate::plan::Family;
use crate::plan::uplink::{DEVICE, RELAY_MARK, ROUTER_MAC, address, router};

/// The largest MTU that pasta supports. It drops fragments, so the uplink must never produce any.
const MTU: u32 = 65_520;

fn families(has_ipv6: bool) -> impl Iterator<Item = Family> {
    Family::ALL.into_iter().filter(move |family| has_ipv6 || *family == Family::V4)
}

/// Gives pasta's device its addresses and default routes.
pub(crate) fn configure(has_ipv6: bool) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let index = rtnetlink::find(&socket, DEVICE)?.ok_or_else(|| Error::NoDevice { name: DEVICE.into() })?.index;
    if has_ipv6 {
        bridge::enable_ipv6(DEVICE)?;
    }

    let mut batch = Batch::default();
    rtnetlink::set_mtu(&mut batch, index, MTU);
    rtnetlink::set_up(&mut batch, index);
    for family in families(has_ipv6) {
        let prefix = family.width();
        let own = Address { index, address: address(family), prefix, scope: 0, mark: None, no_prefix_route: true };
        let all = IpSubnet::new(family.unspecified(), 0).ok_or(Error::Malformed { what: "a route" })?;

        rtnetlink::add_address(&mut batch, &own);
        rtnetlink::add_neighbour(&mut batch, index, router(family), ROUTER_MAC);
        route::add_route(&mut batch, &Route { via: Some(router(family)), ..Route::to(all, index) });
    }
    socket.execute(&batch, &[libc::EEXIST])
}

/// Delivers packets with [`RELAY_MARK`] to local sockets, whatever their destination.
pub(super) fn route_replies_to_relay() -> Result<(), Error> {
    let mut batch = Batch::default();
    for family in families(super::has_ipv6()) {
        route::add_local_default(&mut batch, family, RELAY_MARK);
        rtnetlink::add_rule(&mut batch, MarkRule { family, mark: RELAY_MARK, priority: 1 });
    }
    Netlink::route()?.execute(&batch, &[libc::EEXIST])
}

/// Returns the name of an interface that has a link-local IPv6 address.
pub(crate) fn ipv6_interface() -> Result<Option<String>, Error> {
    let socket = Netlink::route()?;
    let mut indexes = BTreeSet::new();
    dump::addresses(&socket, |found| indexes.extend(dump::is_link_local(found.address).then_some(found.index)))?;

    let mut names = Vec::new();
    dump::devices(&socket, |device| names.extend(indexes.contains(&device.index).then_some(device.name)))?;
    Ok(names.into_iter().next())
}
