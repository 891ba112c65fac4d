//! The veth pair that re-injects packets after the host firewall has accepted them.

use std::os::fd::AsFd;
use std::path::Path;

use super::attach::HOST_SIDE_CONF;
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink;
use super::socket::Netlink;
use super::{netns, sysctl_if_present};
use crate::Error;
use crate::plan::{Family, NodeKey};

/// Creates the re-injection veth pair if it does not exist, and configures it. Returns whether it was created.
pub fn ensure_reinject_veth(key: &NodeKey) -> Result<bool, Error> {
    let socket = Netlink::route()?;
    let near = key.reinject_tx_device();
    let far = key.reinject_rx_device();
    let is_new = rtnetlink::find(&socket, &near)?.is_none();
    if is_new {
        // Both ends stay in this namespace.
        let host_netns = netns::open(Path::new("/proc/thread-self/ns/net"))?;
        let mac = Some(PEER_MAC);
        let mut batch = Batch::default();
        rtnetlink::create_veth(
            &mut batch,
            &near,
            &rtnetlink::Peer { name: &far, netns: host_netns.as_fd(), mac },
            None,
        );
        socket.execute(&batch, &[])?;
    }

    let has_ipv6 = super::has_ipv6();
    for device in [&near, &far] {
        let found = rtnetlink::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.clone() })?;
        sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), if has_ipv6 { "0" } else { "1" })?;
        let mut batch = Batch::default();
        rtnetlink::set_alias(&mut batch, found.index, &key.alias());
        // Omit `route_localnet`, because these interfaces carry only external packets.
        rtnetlink::configure(&mut batch, found.index, &HOST_SIDE_CONF[..2]);
        rtnetlink::set_up(&mut batch, found.index);
        socket.execute(&batch, &[])?;
    }

    // Switch `lo` to loose reverse-path filtering. A re-injected packet that the host reroutes arrives on `lo` with the
    // client's source address, and strict filtering would drop it.
    let mode = |device| std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{device}/rp_filter"));
    if ["all", "lo"].into_iter().any(|device| mode(device).is_ok_and(|mode| mode.trim() == "1")) {
        sysctl_if_present("net/ipv4/conf/lo/rp_filter", "2")?;
    }
    if let Some(far) = rtnetlink::find(&socket, &far)? {
        rtnetlink::add_placeholder_address(&socket, far.index)?;
    }

    let near = rtnetlink::find(&socket, &near)?.ok_or(Error::NoDevice { name: near })?;
    for family in Family::ALL.into_iter().filter(|family| has_ipv6 || *family == Family::V4) {
        let [to, next_hop] = family.reinject_addresses();
        let mut batch = Batch::default();
        rtnetlink::add_neighbour(&mut batch, near.index, next_hop, PEER_MAC);
        // Use a per-daemon metric, because another daemon on the same kernel has the same route through its own
        // interface.
        let via = Some(next_hop);
        let metric = key.rule_priority();
        route::add_route(&mut batch, &Route { via, metric, ..Route::to(rtnetlink::host_subnet(to)?, near.index) });
        socket.execute(&batch, &[])?;
    }
    Ok(is_new)
}

/// The MAC address of the receiving end of the veth pair.
const PEER_MAC: [u8; 6] = [2, 0x6f, 0x72, 0x63, 0x61, 1];
