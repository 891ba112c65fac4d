//! The veth pair that re-injects packets after the host firewall has accepted them.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::Path;

use super::link_conf::{TRANSIT_CONF, loosen_loopback};
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink::{self, Link};
use super::socket::Netlink;
use super::{netns, sysctl_if_present};
use crate::Error;
use crate::plan::{LinkProperties, LinkProperty, NodeKey};

/// The MAC address of the receiving end of the veth pair.
pub(super) const RX_MAC: [u8; 6] = [2, 0x6f, 0x72, 0x63, 0x61, 1];

/// Creates the re-injection veth pair if it does not exist, and configures it. Returns whether it was created.
pub fn ensure_reinject_veth(key: &NodeKey) -> Result<bool, Error> {
    let socket = Netlink::route()?;
    let tx_name = key.reinject_tx_device();
    let rx_name = key.reinject_rx_device();

    // The rules refer to the interface by its index, so a pair with another index is replaced.
    let index = key.reinject_tx_index();
    let is_new = rtnetlink::find(&socket, &tx_name)?.is_none_or(|tx| tx.index != index);
    if is_new {
        super::remove_device(&tx_name)?;

        // Both ends stay in this namespace.
        let host_netns = netns::open(Path::new("/proc/thread-self/ns/net"))?;
        let peer = rtnetlink::Peer { name: &rx_name, netns: host_netns.as_fd(), mac: Some(RX_MAC) };
        let mut batch = Batch::default();
        rtnetlink::create_veth_with_index(&mut batch, &tx_name, index, &peer, None);
        socket.execute(&batch, &[])?;
    }

    let tx = set_up(key, &socket, &tx_name)?;
    let rx = set_up(key, &socket, &rx_name)?;
    rtnetlink::add_placeholder_address(&socket, rx.index)?;
    // A re-injected packet that the host reroutes arrives on `lo` with the client's source address.
    loosen_loopback()?;

    let mut batch = Batch::default();
    rtnetlink::set_mac_address(&mut batch, &rx, RX_MAC);
    for family in super::enabled_families() {
        let [to, next_hop] = family.reinject_addresses();
        rtnetlink::add_neighbour(&mut batch, tx.index, next_hop, RX_MAC);

        // Another daemon on the same kernel has the same route through its own interface, with another metric.
        let direct = Route::to(rtnetlink::host_subnet(to)?, tx.index);
        route::add_route(&mut batch, &Route { via: Some(next_hop), metric: key.rule_priority(), ..direct });
    }
    socket.execute(&batch, &[])?;
    Ok(is_new)
}

fn set_up(key: &NodeKey, socket: &Netlink, device: &str) -> Result<Link, Error> {
    let found = rtnetlink::find(socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), if super::has_ipv6() { "0" } else { "1" })?;

    let mut batch = Batch::default();
    rtnetlink::set_alias(&mut batch, found.index, &key.alias());
    rtnetlink::configure(&mut batch, found.index, &TRANSIT_CONF);
    rtnetlink::set_up(&mut batch, found.index);
    socket.execute(&batch, &[])?;
    Ok(found)
}

/// Returns what [`ensure_reinject_veth`] relies on.
pub fn reinject_properties(key: &NodeKey) -> LinkProperties {
    use LinkProperty::{AcceptsAnySource, Address, Forwards, IgnoresRouterAdvertisements, Mac, Neighbour, Route};

    let addresses = super::enabled_families().iter().map(|family| family.reinject_addresses());
    let tx = addresses.flat_map(|[to, next_hop]| [Route(to), Neighbour(next_hop)]).collect();
    let rx = [Mac(RX_MAC), Address(rtnetlink::PLACEHOLDER), Forwards, AcceptsAnySource, IgnoresRouterAdvertisements];
    let loopback = BTreeSet::from([AcceptsAnySource]);
    [(key.reinject_tx_device(), tx), (key.reinject_rx_device(), rx.into()), ("lo".into(), loopback)].into()
}
