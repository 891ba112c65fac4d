//! Interfaces that the containers of a network share: a Linux bridge, or the parent interface of a macvlan or ipvlan
//! network.

use std::collections::BTreeSet;
use std::path::Path;

use model::NetworkDriver as NetworkLink;

use super::link_conf::container_conf;
use super::message::Batch;
use super::rtnetlink;
use super::socket::Netlink;
use super::{dump, netns, remove_device, sysctl, sysctl_if_present};
use crate::Error;
use crate::plan::{Family, LinkProperty, NetworkPlan, NodeKey, SubnetPlan};

/// The MTU in bytes of a bridge whose network does not set one.
const DEFAULT_MTU: u32 = 1500;

/// Creates or updates the bridge or VLAN parent interface of a network. Returns the name of the VLAN interface if one
/// was created.
pub fn ensure_link(key: &NodeKey, network: &NetworkPlan) -> Result<Option<String>, Error> {
    match &network.link {
        NetworkLink::Routed => Ok(None),
        NetworkLink::Bridge { .. } => ensure_bridge(key, network).map(|()| None),
        NetworkLink::Macvlan { parent, .. } | NetworkLink::Ipvlan { parent, .. } => {
            Ok(ensure_parent(key, parent)?.then(|| parent.clone()))
        }
    }
}

/// Returns what [`ensure_link`] relies on at a bridge.
pub fn bridge_properties() -> BTreeSet<LinkProperty> {
    use LinkProperty::{AcceptsAnySource, Forwards, IgnoresRouterAdvertisements, RoutesLoopback};

    [Forwards, AcceptsAnySource, RoutesLoopback, IgnoresRouterAdvertisements].into()
}

/// Returns whether the host has an interface with this name that is not one of this node's bridges.
pub fn is_foreign_device(key: &NodeKey, name: &str) -> Result<bool, Error> {
    Ok(rtnetlink::find(&Netlink::route()?, name)?.is_some_and(|found| found.alias != Some(key.bridge_alias())))
}

/// Returns the interface index of a network's bridge, or `None` if it does not exist.
pub(super) fn find_bridge(key: &NodeKey, socket: &Netlink, network: &NetworkPlan) -> Result<Option<u32>, Error> {
    let Some(name) = network.bridge(key) else { return Ok(None) };
    match rtnetlink::find(socket, &name)? {
        Some(found) if network.custom_bridge_name().is_some() && found.alias != Some(key.bridge_alias()) => {
            Err(Error::BridgeNameInUse { name })
        }
        found => Ok(found.map(|found| found.index)),
    }
}

/// Creates a network's bridge and returns its interface index.
///
/// The kernel ignores the alias of a new interface. The bridge therefore gets its custom name last, so that it can be
/// recognized as this node's at every step.
fn create_bridge(key: &NodeKey, socket: &Netlink, network: &NetworkPlan) -> Result<u32, Error> {
    let name = key.bridge(network.id);
    let mut batch = Batch::default();
    rtnetlink::create_bridge(&mut batch, &name, key.bridge_mac(network.id));
    socket.execute(&batch, &[libc::EEXIST])?;
    let index = rtnetlink::find(socket, &name)?.ok_or_else(|| Error::NoDevice { name: name.clone() })?.index;
    let mut batch = Batch::default();
    rtnetlink::set_alias(&mut batch, index, &key.bridge_alias());
    network.custom_bridge_name().into_iter().for_each(|custom| rtnetlink::rename(&mut batch, index, custom));

    socket.execute(&batch, &[]).map(|()| index).inspect_err(|_| {
        // Report the original error.
        let _ = remove_device(&name);
    })
}

fn ensure_bridge(key: &NodeKey, network: &NetworkPlan) -> Result<(), Error> {
    let Some(device) = network.bridge(key) else { return Ok(()) };
    let socket = Netlink::route()?;
    let existing = find_bridge(key, &socket, network)?;
    let index = existing.map_or_else(|| create_bridge(key, &socket, network), Ok)?;
    let has_ipv6 = network.subnet(Family::V6).is_some_and(SubnetPlan::has_host_address);

    // Never accept router advertisements from a container.
    for parameter in ["accept_ra", "accept_dad"] {
        sysctl_if_present(&format!("net/ipv6/conf/{device}/{parameter}"), "0")?;
    }

    sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), if has_ipv6 { "0" } else { "1" })?;
    let mut batch = Batch::default();
    rtnetlink::set_mtu(&mut batch, index, network.mtu.unwrap_or(DEFAULT_MTU));
    rtnetlink::configure(&mut batch, index, &container_conf());
    rtnetlink::set_up(&mut batch, index);
    socket.execute(&batch, &[])?;

    let mut batch = Batch::default();
    if existing.is_some() {
        remove_stale_addresses(&mut batch, &socket, index, network)?;
    }

    for side in network.subnets.iter().filter(|side| side.has_host_address()) {
        let address = side.gateway;
        let prefix = side.subnet.prefix();
        rtnetlink::add_address(
            &mut batch,
            &rtnetlink::Address { index, address, prefix, scope: 0, mark: None, no_prefix_route: false },
        );
    }
    socket.execute(&batch, &[libc::EEXIST, libc::EADDRNOTAVAIL])
}

/// Removes the addresses that a bridge has from an earlier configuration. Also removes a gateway address whose subnet
/// route is missing, because adding the address again restores the route.
fn remove_stale_addresses(batch: &mut Batch, socket: &Netlink, index: u32, network: &NetworkPlan) -> Result<(), Error> {
    let routes = dump::prefix_routes_of(socket, index)?;
    for found in dump::addresses_of(socket, index)? {
        let is_current = |side: &SubnetPlan| {
            side.has_host_address()
                && (side.gateway, side.subnet.prefix()) == (found.address, found.prefix)
                && (side.subnet.size() == 1 || routes.contains(&side.subnet))
        };
        let is_inhibited = network.subnet(Family::of(found.address)).is_some_and(|side| side.is_inhibited);
        if !is_inhibited && !network.subnets.iter().any(is_current) && !dump::is_link_local(found.address) {
            rtnetlink::remove_address(batch, index, found.address, found.prefix);
        }
    }
    Ok(())
}

/// Ensures that the parent interface of a macvlan or ipvlan network exists. A missing parent named `DEVICE.ID` is
/// created as a VLAN interface, and is marked so that it is removed with its network. Returns whether the parent was
/// created.
pub fn ensure_parent(key: &NodeKey, parent: &str) -> Result<bool, Error> {
    let socket = Netlink::route()?;
    if rtnetlink::find(&socket, parent)?.is_some() {
        return Ok(false);
    }

    let absent = || Error::NoDevice { name: parent.into() };
    let (base, id) = parse_vlan_name(parent).ok_or_else(absent)?;
    let base = rtnetlink::find(&socket, base)?.ok_or_else(absent)?;
    let mut batch = Batch::default();
    rtnetlink::create_vlan(&mut batch, parent, base.index, id);
    socket.execute(&batch, &[])?;

    let created = rtnetlink::find(&socket, parent)?.ok_or_else(absent)?;
    let mut batch = Batch::default();
    rtnetlink::set_alias(&mut batch, created.index, &key.alias());
    rtnetlink::set_up(&mut batch, created.index);
    socket.execute(&batch, &[])?;
    Ok(true)
}

/// Parses a name such as `eth0.10` into the base interface and the VLAN ID.
fn parse_vlan_name(name: &str) -> Option<(&str, u16)> {
    let (base, id) = name.rsplit_once('.')?;
    Some((base, id.parse().ok().filter(|id| (1..4095).contains(id))?))
}

pub(super) fn mark(key: &NodeKey, inside: &Netlink, interface: &str) -> Result<(), Error> {
    let device = rtnetlink::find(inside, interface)?.ok_or_else(|| Error::NoDevice { name: interface.into() })?;
    let mut batch = Batch::default();
    rtnetlink::set_alias(&mut batch, device.index, &key.alias());
    inside.execute(&batch, &[])
}

/// Checks that the kernel can create an ipvlan interface on `parent`, by creating and removing one.
///
/// # Errors
/// Fails if `parent` does not exist or the kernel rejects the interface.
pub fn try_ipvlan(parent: &str, link: &NetworkLink) -> Result<(), Error> {
    let NetworkLink::Ipvlan { mode, flag, .. } = link else { return Ok(()) };
    let socket = Netlink::route()?;
    let index = rtnetlink::find(&socket, parent)?.ok_or_else(|| Error::NoDevice { name: parent.into() })?.index;
    let name = format!("orcatry{index}");
    let mut batch = Batch::default();
    rtnetlink::create_ipvlan_in_current_netns(&mut batch, &name, index, *mode, *flag);
    rtnetlink::remove(&mut batch, &name);
    socket.execute(&batch, &[])
}

/// Removes the interfaces that Orca created in a container and that are not in `desired`. Such interfaces are left
/// behind if an earlier daemon was killed before it detached them.
pub fn remove_stale_interfaces(key: &NodeKey, path: &Path, desired: &BTreeSet<String>) -> Result<(), Error> {
    let Some(inside) = socket_in_netns(path)? else { return Ok(()) };
    let alias = key.alias();
    let mut stale = Vec::new();
    dump::devices(&inside, |device| {
        if device.alias.as_ref() == Some(&alias) && !desired.contains(&device.name) {
            stale.push(device.name);
        }
    })?;
    stale.iter().try_for_each(|name| remove_inside(&inside, name))
}

pub(super) fn remove_inside(inside: &Netlink, interface: &str) -> Result<(), Error> {
    let mut batch = Batch::default();
    rtnetlink::remove(&mut batch, interface);
    inside.execute(&batch, &[libc::ENODEV])
}

/// Removes a container's macvlan or ipvlan interface, which has no counterpart on the host. Succeeds if the interface
/// does not exist.
pub fn detach(path: &Path, interface: &str) -> Result<(), Error> {
    match socket_in_netns(path)? {
        Some(inside) => remove_inside(&inside, interface),
        None => Ok(()),
    }
}

/// Returns whether a container has an interface with this name. Returns `true` if its namespace no longer exists.
pub fn container_has_device(path: &Path, interface: &str) -> Result<bool, Error> {
    socket_in_netns(path)?.map_or(Ok(true), |inside| Ok(rtnetlink::find(&inside, interface)?.is_some()))
}

/// Opens a netlink socket in a container's namespace. Returns `None` if the namespace no longer exists.
fn socket_in_netns(path: &Path) -> Result<Option<Netlink>, Error> {
    match netns::within(path, Netlink::route) {
        Ok(inside) => Ok(Some(inside)),
        Err(Error::Netns { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
        // The file exists but is no longer a namespace.
        Err(Error::Netns { source, .. }) if source.raw_os_error() == Some(libc::EINVAL) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Enables IPv6 on an interface, without router advertisements or duplicate address detection. Must be called in the
/// container's namespace.
pub(super) fn enable_ipv6(interface: &str) -> Result<(), Error> {
    for (parameter, value) in [("accept_ra", "0"), ("accept_dad", "0"), ("disable_ipv6", "0")] {
        sysctl(&format!("net/ipv6/conf/{interface}/{parameter}"), value)?;
    }
    Ok(())
}
