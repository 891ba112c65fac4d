//! The mesh interface and the routes to other nodes.

use std::net::IpAddr;

use model::IpSubnet;

use super::attach::HOST_SIDE;
use super::link::{self, Route};
use super::message::Batch;
use super::socket::Netlink;
use super::sysctl_if_present;
use crate::Error;
use crate::mesh::tun;

/// Creates the mesh interface if it does not exist, and configures it. The interface and its routes persist when netd
/// exits.
pub fn ensure_mesh(device: &str, mtu: u32) -> Result<(), Error> {
    let socket = Netlink::route()?;
    if link::find(&socket, device)?.is_none() && !has_the_kernel_carry(&socket, device) {
        tun::create(device, tun::Kind::Packets)?;
    }
    let found = link::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;
    if super::has_ipv6() {
        // Enable IPv6 even if it is disabled by default for new interfaces.
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), "0")?;
    }
    let mut batch = Batch::default();
    link::set_mtu(&mut batch, found.index, mtu);
    link::configure(&mut batch, found.index, &HOST_SIDE[..2]);
    if super::has_ipv6() {
        link::no_address_of_its_own(&mut batch, found.index);
    }
    link::set_up(&mut batch, found.index);
    socket.execute(&batch, &[])
}

/// Tries to create a kernel WireGuard interface and returns whether that succeeded. IPv6 is required, because
/// published-port traffic between nodes uses it.
fn has_the_kernel_carry(socket: &Netlink, device: &str) -> bool {
    let mut batch = Batch::default();
    link::create_wireguard(&mut batch, device);
    super::has_ipv6() && socket.execute(&batch, &[]).is_ok()
}

/// Routes a prefix on another node to the mesh interface. `source` is the host's address in the same network.
pub fn add_foreign_route(prefix: IpSubnet, source: IpAddr, device: &str) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let found = link::find(&socket, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })?;
    link::add_host_route(&socket, &Route { source: Some(source), ..Route::to(prefix, found.index) })
}

/// Removes a route added by [`add_remote_route`]. Succeeds if the route does not exist.
pub fn remove_foreign_route(prefix: IpSubnet, device: &str) -> Result<(), Error> {
    let socket = Netlink::route()?;
    let Some(found) = link::find(&socket, device)? else { return Ok(()) };
    let mut batch = Batch::default();
    link::remove_route(&mut batch, &Route::to(prefix, found.index));
    socket.execute(&batch, &[libc::ESRCH])
}
