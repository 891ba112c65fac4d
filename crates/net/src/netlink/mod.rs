//! Manages namespaces, interfaces, addresses and routes over rtnetlink (rtnetlink(7)), without running external
//! commands.
//!
//! All functions operate on the network namespace of the calling thread. [`NodeNetns::run`] selects the node's.
//! Work inside a container's namespace runs on a short-lived thread that enters it. Requests are sent in batches;
//! attaching a container takes two batches.

mod attach;
mod bridge;
mod container_state;
mod dump;
mod forwarding;
mod ingress;
mod link_conf;
mod mesh;
pub(crate) mod message;
mod monitor;
pub mod netns;
mod node_netns;
pub(crate) mod outside_link;
mod reinject;
mod removal;
mod route;
mod rtnetlink;
mod sock_diag;
pub(crate) mod socket;
pub(crate) mod uplink;
pub mod userns;
pub(crate) mod wireguard;

pub use attach::{attach, routed_veth_properties};
pub use bridge::{
    bridge_properties, container_has_device, detach, ensure_link, ensure_parent, is_foreign_device,
    remove_stale_interfaces, try_ipvlan,
};
pub use container_state::{NetnsState, listening_sockets, read_netns_state};
pub use dump::{device_addresses, host_subnets, local_addresses, mtu_for_address, observe, physical_addresses};
pub use forwarding::{
    claim_forwarding, claimed_forwarding, disabled_forwarding_sysctl, disown_forwarding, enable_forwarding,
    release_forwarding,
};
pub use ingress::{ensure_ingress, ingress_properties, remove_zone_rules};
pub use link_conf::read_link_properties;
pub use mesh::{add_remote_route, ensure_mesh, mesh_properties, remove_remote_route};
pub use monitor::Monitor;
pub use node_netns::NodeNetns;
pub use reinject::{ensure_reinject_veth, reinject_properties};
pub use removal::remove_devices;
pub use sock_diag::{Connection, Connections};
pub(crate) use socket::bytes_exchanged;

use std::net::IpAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;

use libc::RT_SCOPE_LINK;
use model::IpSubnet;

use crate::Error;
use crate::plan::{Family, NodeKey};
use message::Batch;
use socket::Netlink;

/// Adds an address to the loopback interface, marked as belonging to this node. An existing address is left unchanged,
/// because another node in the same namespace may have added it.
pub fn add_loopback_address(key: &NodeKey, address: IpAddr) -> Result<(), Error> {
    let mut batch = Batch::default();
    let label = key.address_label();
    rtnetlink::add_address(
        &mut batch,
        &rtnetlink::Address {
            index: rtnetlink::LOOPBACK,
            address,
            prefix: Family::of(address).width(),
            scope: if address.is_ipv4() { RT_SCOPE_LINK } else { 0 },
            mark: Some(rtnetlink::Mark { label: &label, metric: key.address_metric() }),
            no_prefix_route: false,
        },
    );
    Netlink::route()?.execute(&batch, &[libc::EEXIST])
}

/// Removes an address from the loopback interface. Succeeds if the address does not exist.
pub fn remove_loopback_address(address: IpAddr) -> Result<(), Error> {
    let mut batch = Batch::default();
    rtnetlink::remove_address(&mut batch, rtnetlink::LOOPBACK, address, Family::of(address).width());
    Netlink::route()?.execute(&batch, &[libc::EADDRNOTAVAIL])
}

/// Routes a subnet to the loopback interface, with the host's address in that subnet as the preferred source. For IPv6,
/// this is an unreachable route for a subnet and a local route for a single address.
pub fn add_subnet_route(subnet: IpSubnet, source: IpAddr) -> Result<(), Error> {
    let route = route::Route { source: Some(source), ..route::Route::to(subnet, rtnetlink::LOOPBACK) };
    route::add_host_route(&Netlink::route()?, &route)
}

/// Removes a route added by [`add_subnet_route`]. Succeeds if the route does not exist.
pub fn remove_subnet_route(subnet: IpSubnet) -> Result<(), Error> {
    let mut batch = Batch::default();
    route::remove_route(&mut batch, &route::Route::to(subnet, rtnetlink::LOOPBACK));
    Netlink::route()?.execute(&batch, &[libc::ESRCH])
}

/// Deletes an interface, including the peer of a veth. Succeeds if the interface does not exist.
pub fn remove_device(name: &str) -> Result<(), Error> {
    let mut batch = Batch::default();
    rtnetlink::remove(&mut batch, name);
    Netlink::route()?.execute(&batch, &[libc::ENODEV])
}

/// Returns whether an interface with this name exists.
pub fn has_device(name: &str) -> Result<bool, Error> {
    Ok(rtnetlink::find(&Netlink::route()?, name)?.is_some())
}

/// Returns whether IPv6 is enabled in the calling thread's network namespace.
pub fn has_ipv6() -> bool {
    let is_off = |name: &str| {
        let path = Path::new("/proc/sys/net/ipv6/conf").join(name).join("disable_ipv6");
        std::fs::read_to_string(path).map_or(true, |text| text.trim() == "1")
    };
    !is_off("lo")
}

/// Returns the address families that are enabled in the calling thread's network namespace.
fn enabled_families() -> &'static [Family] {
    if has_ipv6() { &Family::ALL } else { &[Family::V4] }
}

/// Reads a numeric sysctl in the calling thread's network namespace. Returns `None` if it does not exist.
pub(crate) fn read_sysctl(name: &str) -> Option<u32> {
    std::fs::read_to_string(Path::new("/proc/sys").join(name)).ok()?.trim().parse().ok()
}

/// Sets a sysctl in the calling thread's network namespace, unless it already has the value.
pub(crate) fn sysctl(name: &str, value: &str) -> Result<(), Error> {
    let path = Path::new("/proc/sys").join(name);
    // Read and write through one open file if possible. Each open is slow, because the kernel searches for the name
    // among the entries of all network namespaces.
    let file = std::fs::File::options().read(true).write(true).open(&path).ok();
    let current = file.as_ref().map_or_else(|| std::fs::read_to_string(&path), std::io::read_to_string);
    if current.is_ok_and(|current| current.trim() == value) {
        return Ok(());
    }
    let written = file.map_or_else(|| std::fs::write(&path, value), |file| file.write_all_at(value.as_bytes(), 0));
    written.map_err(|source| Error::File { step: "write", path, source })
}

/// Sets a sysctl like [`sysctl`], but succeeds if it does not exist. IPv6 can be compiled out or disabled at boot.
pub(crate) fn sysctl_if_present(name: &str, value: &str) -> Result<(), Error> {
    match sysctl(name, value) {
        Err(Error::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
