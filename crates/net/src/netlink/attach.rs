//! Attaches a container to a network by creating its veth pair, addresses and routes.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::IpAddr;

use libc::RT_SCOPE_LINK;
use model::{IpSubnet, NetworkDriver as NetworkLink};

use super::bridge::{enable_ipv6, find_bridge, mark, remove_inside};
use super::link_conf::container_conf;
use super::message::Batch;
use super::route::{self, Route};
use super::rtnetlink::{self, Link};
use super::socket::Netlink;
use super::{netns, sysctl_if_present};
use crate::Error;
use crate::hash::stable_hash;
use crate::plan::{AttachmentPlan, Family, LinkProperty, NetworkPlan, NodeKey};

/// The number of the `arp_notify` setting in `linux/ip.h`.
const ARP_NOTIFY: u16 = 22;

/// Base ID of the per-interface routing tables in a container. The interface index is added to it.
const ROUTE_TABLE_BASE: u32 = 1000;
/// Prefix length of fe80::/64, which every IPv6 link has (RFC 4291, section 2.5.6).
const LINK_LOCAL_PREFIX: u8 = 64;
/// Prefix length of 169.254.0.0/16 (RFC 3927).
const LINK_LOCAL_PREFIX_V4: u8 = 16;

/// Attaches a container to a network. This operation is idempotent.
///
/// Creates the veth pair, or reuses an existing one whose peer is in the container's namespace, and configures both
/// ends. On a macvlan or ipvlan network, creates a sub-interface of the network's parent instead.
pub fn attach(key: &NodeKey, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<(), Error> {
    if let Some(parent) = network.link.parent() {
        return attach_on_parent(key, parent, network, attachment);
    }

    let device = &key.device(attachment.container, attachment.network);
    let namespace = netns::open(&attachment.netns)?;
    // One socket inside the namespace is enough for all following requests.
    let inside = netns::within_file(&attachment.netns, &namespace, Netlink::route)?;
    let outside = Netlink::route()?;

    if let Some(existing) = rtnetlink::find(&outside, device)? {
        if is_pair(&existing, rtnetlink::find(&inside, &attachment.interface)?) {
            return set_up(key, &outside, &inside, &existing, network, attachment);
        }
        super::remove_device(device)?;
    }

    let host_side = create(&outside, &namespace, device, network, attachment)?;
    let result = set_up(key, &outside, &inside, &host_side, network, attachment);
    result.inspect_err(|_| {
        // Remove the partly configured interface, and report the original error.
        let _ = super::remove_device(device);
    })
}

/// Returns what [`attach`] relies on at the host's side of a veth pair on a routed network.
pub fn routed_veth_properties(attachment: &AttachmentPlan) -> BTreeSet<LinkProperty> {
    use LinkProperty::{Address, AnswersArp, Forwards, IgnoresRouterAdvertisements, Neighbour, RoutesLoopback};

    let mut all = BTreeSet::from([Forwards, RoutesLoopback, AnswersArp, IgnoresRouterAdvertisements]);
    all.extend(neighbour(attachment).map(|(address, _)| Neighbour(address)));
    all.extend(attachment.address(Family::V6).map(|_| Address(Family::V6.next_hop())));
    all
}

/// Returns the host's permanent neighbour entry for a container on a routed network.
///
/// The host's ARP requests would have an address of another interface as their source. A container on an internal
/// network has no route to it, and ignores them if it has inherited the host's reverse-path filtering.
fn neighbour(attachment: &AttachmentPlan) -> Option<(IpAddr, [u8; 6])> {
    attachment.address(Family::V4).zip(attachment.mac)
}

fn is_pair(outside: &Link, inside: Option<Link>) -> bool {
    inside.is_some_and(|inside| inside.peer == Some(outside.index) && outside.peer == Some(inside.index))
}

fn create(
    outside: &Netlink,
    namespace: &File,
    device: &str,
    network: &NetworkPlan,
    attachment: &AttachmentPlan,
) -> Result<Link, Error> {
    use std::os::fd::AsFd;
    let mut batch = Batch::default();
    let peer = rtnetlink::Peer { name: &attachment.interface, netns: namespace.as_fd(), mac: attachment.mac };
    rtnetlink::create_veth(&mut batch, device, &peer, network.mtu);
    outside.execute(&batch, &[])?;
    rtnetlink::find(outside, device)?.ok_or_else(|| Error::NoDevice { name: device.into() })
}

fn set_up(
    key: &NodeKey,
    outside: &Netlink,
    inside: &Netlink,
    host_side: &Link,
    network: &NetworkPlan,
    attachment: &AttachmentPlan,
) -> Result<(), Error> {
    let device = key.device(attachment.container, attachment.network);
    // The alias of the host side records the settings that the container's side was given. They are not applied again,
    // for example by the next daemon, because the container may have changed its routes on purpose.
    let settings = settings_digest(network, attachment);
    let configure_inside = || match host_side.alias.as_ref() == Some(&settings) {
        true => Ok(()),
        false => set_up_inside(inside, network, attachment),
    };
    let mut last = Batch::default();
    if let Some(name) = network.bridge(key) {
        let bridge = find_bridge(key, outside, network)?.ok_or(Error::NoDevice { name })?;
        // A bridge port needs no addresses, because the bridge has them.
        sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), "1")?;
        // The container announces its addresses when the port comes up, so it must have them by then.
        configure_inside()?;
        rtnetlink::set_master(&mut last, host_side.index, bridge, attachment.hairpin);
        rtnetlink::set_up(&mut last, host_side.index);
    } else {
        set_up_routed(outside, &device, host_side, network, attachment)?;
        configure_inside()?;
    }

    rtnetlink::set_alias(&mut last, host_side.index, &settings);
    outside.execute(&last, &[])?;
    if network.is_bridge() {
        // A port forwards only after the kernel has processed its carrier change. Reading the link forces that.
        rtnetlink::find(outside, &device)?;
    }
    Ok(())
}

/// Returns a digest of everything that [`set_up_inside`] depends on.
fn settings_digest(network: &NetworkPlan, attachment: &AttachmentPlan) -> String {
    let AttachmentPlan { addresses, link_local, sysctls, default_route_families, .. } = attachment;
    let settings = (&network.subnets, network.internal, addresses, link_local, sysctls, default_route_families);
    format!("orca settings {:016x}", stable_hash(&[&serde_json::to_vec(&settings).unwrap_or_default()]))
}

/// Configures the host side of a veth pair on a routed network.
fn set_up_routed(
    outside: &Netlink,
    device: &str,
    host_side: &Link,
    network: &NetworkPlan,
    attachment: &AttachmentPlan,
) -> Result<(), Error> {
    let mut batch = Batch::default();
    let has_ipv6 = attachment.address(Family::V6).is_some();
    // Never accept router advertisements from a container.
    sysctl_if_present(&format!("net/ipv6/conf/{device}/accept_ra"), "0")?;

    // If the container has no IPv6 address, disable IPv6 on the host side too.
    sysctl_if_present(&format!("net/ipv6/conf/{device}/disable_ipv6"), if has_ipv6 { "0" } else { "1" })?;
    rtnetlink::configure(&mut batch, host_side.index, &container_conf());
    if has_ipv6 {
        rtnetlink::disable_ipv6_addr_gen(&mut batch, host_side.index);
    }

    rtnetlink::set_up(&mut batch, host_side.index);
    outside.execute(&batch, &[])?;
    outside.execute(&host_routes(host_side.index, network, attachment)?, &[libc::EEXIST])
}

/// Configures the addresses, routes and sysctls of the container's interface, for any network driver.
fn set_up_inside(inside: &Netlink, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<(), Error> {
    let interface = rtnetlink::find(inside, &attachment.interface)?;
    let interface = interface.ok_or_else(|| Error::NoDevice { name: attachment.interface.clone() })?;
    let is_v6 = |address: &IpAddr| address.is_ipv6();
    if attachment.addresses.iter().chain(&attachment.link_local).any(is_v6) {
        netns::within(&attachment.netns, || enable_ipv6(&attachment.interface))?;
    }

    inside.execute(&container_side(interface.index, network, attachment)?, &[libc::EEXIST])?;
    if attachment.sysctls.is_empty() {
        return Ok(());
    }

    // Apply the user's sysctls last, so that they override the settings above.
    let parameter = |(key, value): (&String, &String)| {
        super::sysctl(&model::endpoint_sysctl_path(key, &attachment.interface), value)
    };
    netns::within(&attachment.netns, || attachment.sysctls.iter().try_for_each(parameter))
}

/// Builds the host-side requests: one route per container address, the IPv4 neighbour, and the link-local address that
/// the container uses as its IPv6 next hop.
fn host_routes(index: u32, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    if let Some((address, mac)) = neighbour(attachment) {
        rtnetlink::add_neighbour(&mut batch, index, address, mac);
    }

    for &address in &attachment.addresses {
        let family = Family::of(address);
        if family == Family::V6 {
            let address = family.next_hop();
            let prefix = LINK_LOCAL_PREFIX;
            let scope = RT_SCOPE_LINK;
            rtnetlink::add_address(
                &mut batch,
                &rtnetlink::Address { index, address, prefix, scope, mark: None, no_prefix_route: false },
            );
        }

        let source = network.subnet(family).map(|side| side.gateway);
        route::add_route(&mut batch, &Route { source, ..Route::to(rtnetlink::host_subnet(address)?, index) });
    }
    Ok(batch)
}

fn container_side(index: u32, network: &NetworkPlan, attachment: &AttachmentPlan) -> Result<Batch, Error> {
    let is_routed = network.link == NetworkLink::Routed;
    let mut batch = Batch::default();
    for &address in &attachment.addresses {
        let Some(side) = network.subnet_of(address) else { continue };
        let prefix = side.subnet.prefix();
        rtnetlink::add_address(
            &mut batch,
            &rtnetlink::Address { index, address, prefix, scope: 0, mark: None, no_prefix_route: is_routed },
        );
    }

    for &address in &attachment.link_local {
        let prefix = if address.is_ipv6() { LINK_LOCAL_PREFIX } else { LINK_LOCAL_PREFIX_V4 };
        let scope = RT_SCOPE_LINK;
        let mark = None;
        // A routed link has no other hosts, so it needs no prefix route.
        let no_prefix_route = is_routed;
        rtnetlink::add_address(
            &mut batch,
            &rtnetlink::Address { index, address, prefix, scope, mark, no_prefix_route },
        );
    }

    if network.is_bridge() {
        // Neighbours may have cached the MAC address of an earlier container with the same IP address.
        rtnetlink::configure(&mut batch, index, &[(ARP_NOTIFY, 1)]);
    }

    rtnetlink::set_up(&mut batch, index);
    for &address in &attachment.addresses {
        let family = Family::of(address);
        let Some(side) = network.subnet_of(address) else { continue };
        let next_hop = if is_routed { family.next_hop() } else { side.router.unwrap_or(side.gateway) };
        let is_default_route = attachment.default_route_families.contains(&family) && !network.internal;
        if is_routed && family == Family::V4 {
            // Every interface has a route to the next hop. Prefer the interface that has the default route.
            let metric = if is_default_route { 0 } else { 100 + index };
            route::add_route(&mut batch, &Route { metric, ..Route::to(rtnetlink::host_subnet(next_hop)?, index) });
        }

        let source = Some(address);
        if is_routed {
            let via = Some(next_hop);
            route::add_route(&mut batch, &Route { via, source, ..Route::to(side.subnet, index) });
        }

        if network.internal {
            continue;
        }

        let all = IpSubnet::new(family.unspecified(), 0).ok_or(Error::Malformed { what: "a route" })?;
        let via = (!network.link.is_ipvlan_l3()).then_some(next_hop);
        if network.is_bridge() {
            // As in Docker, there is no policy routing that could bypass a VPN in the container.
            if is_default_route {
                route::add_route(&mut batch, &Route { via, is_plain: true, ..Route::to(all, index) });
            }
            continue;
        }

        // If another interface has the default route, use policy routing so that packets with this source address still
        // leave through this interface.
        let table = (!is_default_route).then_some(ROUTE_TABLE_BASE + index);
        route::add_route(&mut batch, &Route { via, source, table, ..Route::to(all, index) });
        if let Some(table) = table {
            rtnetlink::add_source_rule(&mut batch, address, table);
        }
    }
    Ok(batch)
}

/// Creates a container's macvlan or ipvlan interface on the network's parent, or reuses the existing one. The interface
/// gets an alias, so that the next daemon can distinguish it from interfaces that the container created.
fn attach_on_parent(
    key: &NodeKey,
    parent: &str,
    network: &NetworkPlan,
    attachment: &AttachmentPlan,
) -> Result<(), Error> {
    use std::os::fd::AsFd;
    let namespace = netns::open(&attachment.netns)?;
    let inside = netns::within_file(&attachment.netns, &namespace, Netlink::route)?;
    let outside = Netlink::route()?;
    let parent_device = rtnetlink::find(&outside, parent)?.ok_or_else(|| Error::NoDevice { name: parent.into() })?;
    let found = rtnetlink::find(&inside, &attachment.interface)?;
    let is_ours = found.as_ref().is_some_and(|device| device.peer == Some(parent_device.index));

    if !is_ours {
        if found.is_some() {
            remove_inside(&inside, &attachment.interface)?;
        }

        let peer = rtnetlink::Peer { name: &attachment.interface, netns: namespace.as_fd(), mac: attachment.mac };
        let mut batch = Batch::default();
        match &network.link {
            NetworkLink::Macvlan { mode, .. } => {
                rtnetlink::create_macvlan(&mut batch, &peer, parent_device.index, *mode)
            }
            NetworkLink::Ipvlan { mode, flag, .. } => {
                rtnetlink::create_ipvlan(&mut batch, &peer, parent_device.index, *mode, *flag);
            }
            NetworkLink::Routed | NetworkLink::Bridge { .. } => {}
        }
        outside.execute(&batch, &[])?;
    }

    let result = mark(key, &inside, &attachment.interface).and_then(|()| set_up_inside(&inside, network, attachment));
    result.inspect_err(|_| {
        // Do not remove an interface that already existed, because it is in use.
        if !is_ours {
            let _ = remove_inside(&inside, &attachment.interface);
        }
    })
}
