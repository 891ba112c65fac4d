//! The mesh interface and the routes to other nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::IpSubnet;

use super::link_conf::TRANSIT_CONF;
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink;
use super::socket::Netlink;
use super::sysctl_if_present;
use crate::Error;
use crate::plan::LinkProperty;
use crate::tun;

/// Creates the mesh interface if it does not exist, and configures it. The interface and its routes persist when netd
/// exits.
pub fn ensure_mesh(device: &str, mtu: u32) -> Result<(), Error> {
    let socket = Netlink::route()?;
    if rtnetlink::find(&socket, device)?.is_none() && !try_create_wireguard(&socket, device) {
        tun::create(device, tun::Kind::Tun)?;
    }

    let found = rtnetlink::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
    if super::has_ipv6() {
        // Enable IPv6 even if it is disabled by default for new interfaces.
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), "0")?;
    }

    let mut batch = Batch::default();
    rtnetlink::set_mtu(&mut batch, found.index, mtu);
    rtnetlink::configure(&mut batch, found.index, &TRANSIT_CONF);
    if super::has_ipv6() {
        rtnetlink::disable_ipv6_addr_gen(&mut batch, found.index);
    }

    rtnetlink::set_up(&mut batch, found.index);
    socket.execute(&batch, &[])
}

/// Returns what [`ensure_mesh`] relies on.
pub fn mesh_properties(mtu: u32) -> BTreeSet<LinkProperty> {
    use LinkProperty::{AcceptsAnySource, Forwards, IgnoresRouterAdvertisements, Mtu};

    [Mtu(mtu), Forwards, AcceptsAnySource, IgnoresRouterAdvertisements].into()
}

/// Tries to create a kernel WireGuard interface and returns whether that succeeded. IPv6 is required, because
/// published-port traffic between nodes uses it.
fn try_create_wireguard(socket: &Netlink, device: &str) -> bool {
    let mut batch = Batch::default();
    rtnetlink::create_wireguard(&mut batch, device);
    super::has_ipv6() && socket.execute(&batch, &[]).is_ok()
}

/// Routes a prefix on another node to the mesh interface. `source` is the host's address in the same network.
pub fn add_remote_route(prefix: IpSubnet, source: IpAddr, device: &str) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let found = rtnetlink::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    route::add_host_route(&socket, &Route { source: Some(source), ..Route::to(prefix, found.index) })
}

/// Removes a route added by [`add_remote_route`]. Succeeds if the route does not exist.
pub fn remove_remote_route(prefix: IpSubnet, device: &str) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let Some(found) = rtnetlink::find(&socket, device)? else { return Ok(()) };
    let mut batch = Batch::default();
    route::remove_route(&mut batch, &Route::to(prefix, found.index));
    socket.execute(&batch, &[libc::ESRCH])
}
