//! Reads interfaces, addresses, routes and rules from the kernel with netlink dumps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use libc::{
    IFA_ADDRESS, IFA_LABEL, IFA_LOCAL, IFLA_IFALIAS, IFLA_IFNAME, IFLA_INFO_KIND, IFLA_LINKINFO, IFLA_MASTER, IFLA_MTU,
    RT_TABLE_MAIN, RTA_DST, RTA_GATEWAY, RTA_MULTIPATH, RTA_OIF, RTA_PREFSRC, RTA_TABLE, RTM_GETADDR, RTM_GETLINK,
    RTM_GETROUTE, RTM_GETRULE,
};
use model::IpSubnet;

use super::message::{NLM_F_DUMP, attribute, read_ip, read_text, read_u32};
use super::rtnetlink::{
    ADDRESS_HEADER_LEN, FRA_FWMARK, FRA_PRIORITY, IFF_UP, KERNEL_PROTOCOL, LINK_HEADER_LEN, LOOPBACK, ROUTE_HEADER_LEN,
    ROUTE_PROTOCOL, RULE_HEADER_LEN, family_number, link_header,
};
use super::socket::Netlink;
use crate::Error;
use crate::peers::{ANONYMOUS_SOURCE, ConntrackZone, TRANSIT_SOURCE};
use crate::plan::{Family, NodeKey, Observed};

const IFA_RT_PRIORITY: u16 = 9;
const IFF_POINTOPOINT: u32 = 0x10;

/// Reads the interfaces, addresses and routes that are marked with this node's key.
pub fn observe(key: &NodeKey) -> Result<Observed, Error> {
    let socket = Netlink::route()?;
    let mut observed = Observed::default();
    let prefix = key.device_prefix();
    let alias = key.alias();
    let bridge_alias = key.bridge_alias();
    let mut own_devices = BTreeMap::new();
    let mut masters = Vec::new();
    devices(&socket, |device| {
        if device.name.starts_with(&prefix) || device.alias.as_ref() == Some(&bridge_alias) {
            own_devices.insert(device.index, device.name.clone());
            masters.extend(device.master.map(|master| (device.name.clone(), master)));
            if !device.is_up {
                observed.down.insert(device.name.clone());
            }
            observed.devices.insert(device.name);
        } else if device.alias.as_ref() == Some(&alias) {
            if !device.is_up {
                observed.down.insert(device.name.clone());
            }
            observed.aliased.insert(device.name);
        }
    })?;

    let bridge = |(port, master): (String, u32)| Some((port, own_devices.get(&master)?.clone()));
    observed.bridge_ports = masters.into_iter().filter_map(bridge).collect();
    let label = key.address_label();
    let metric = key.address_metric();
    let is_ours = |found: &InterfaceAddress| match Family::of(found.address) {
        Family::V4 => found.label == label,
        Family::V6 => found.metric == Some(metric),
    };

    addresses(&socket, |found| {
        if found.index == LOOPBACK && is_ours(&found) {
            observed.loopback.insert(found.address);
        } else if let Some(device) = own_devices.get(&found.index).filter(|_| !is_link_local(found.address)) {
            observed.address_devices.insert(found.address, device.clone());
        }
    })?;

    let rules = mark_rules(&socket, key)?;
    let mesh = key.mesh_device();
    let mut unrouted_sources = vec![TRANSIT_SOURCE, ANONYMOUS_SOURCE];
    routes(&socket, |payload| {
        let of_bridge =
            prefix_route(payload).and_then(|(subnet, index)| Some((subnet, own_devices.get(&index)?.clone())));
        observed.bridge_routes.extend(of_bridge);
        let Some(route) = OwnRoute::read(payload) else { return };
        unrouted_sources.retain(|source| route.destination.is_none_or(|to| to.network() != *source));
        let zone_route = ConntrackZone::from_mark(route.table).map(|zone| (route.family, zone));
        observed.mark_routes.extend(
            zone_route.filter(|zone_route| own_devices.contains_key(&route.device) && rules.contains(zone_route)),
        );

        // Routes have no per-node marker. A route belongs to this node if its source address does.
        let Some((to, source)) = route.destination.zip(route.source) else { return };
        match own_devices.get(&route.device) {
            None if route.device == LOOPBACK && observed.loopback.contains(&source) => {
                observed.subnets.insert(to, source);
            }
            Some(device) if *device == mesh => {
                observed.remote_routes.insert(to, source);
            }
            Some(device) if to.prefix() == Family::of(to.network()).width() => {
                observed.address_devices.insert(to.network(), device.clone());
            }
            _ => {}
        }
    })?;

    // The routes to these sources are part of the routing for packets whose node is not known yet.
    if !unrouted_sources.is_empty() {
        observed.mark_routes.remove(&(Family::V4, ConntrackZone::NONE));
    }

    observed.mark_rules = rules.into_iter().map(|(_, zone)| zone).collect();
    Ok(observed)
}

pub(super) fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Returns the address family and zone of each fwmark rule of this node.
fn mark_rules(socket: &Netlink, key: &NodeKey) -> Result<BTreeSet<(Family, ConntrackZone)>, Error> {
    let mut found = BTreeSet::new();
    for family in Family::ALL {
        let header = header::<RULE_HEADER_LEN>(family);
        let listed = socket.query(
            "routing rules",
            RTM_GETRULE,
            NLM_F_DUMP,
            &header,
            |_| {},
            |payload| {
                let attributes = payload.get(RULE_HEADER_LEN..).unwrap_or_default();
                let number = |kind| attribute(attributes, kind).and_then(|value| read_u32(value, 0));
                let is_ours = number(FRA_PRIORITY) == Some(key.rule_priority());
                let zone = number(FRA_FWMARK).filter(|_| is_ours).and_then(ConntrackZone::from_mark);
                found.extend(zone.map(|zone| (family, zone)));
            },
        );

        match listed {
            // The kernel does not support IPv6.
            Err(Error::KernelRejected { source, .. }) if source.raw_os_error() == Some(libc::EAFNOSUPPORT) => {}
            other => other?,
        }
    }
    Ok(found)
}

/// Returns the subnets that the host already uses outside Orca's networks, each with its interface name. A new network
/// must not overlap these subnets.
///
/// The result includes route destinations, the host's addresses and the next hops of its routes. Default routes and
/// similar catch-all routes are excluded.
pub fn host_subnets(key: &NodeKey) -> Result<Vec<(IpSubnet, String)>, Error> {
    let socket = Netlink::route()?;
    let prefix = key.device_prefix();
    let alias = key.alias();
    let bridge_alias = key.bridge_alias();
    let mut others = BTreeMap::new();
    devices(&socket, |device| {
        if !device.name.starts_with(&prefix)
            && device.alias.as_ref().is_none_or(|it| *it != alias && *it != bridge_alias)
        {
            others.insert(device.index, device);
        }
    })?;

    let mut found = Vec::new();
    let mut hops = Vec::new();
    routes(&socket, |payload| {
        let Some(route) = ForeignRoute::read(payload) else { return };
        let has_gateway =
            route.via.is_some() || others.get(&route.device).is_some_and(|device| device.is_point_to_point);
        found.extend(
            (!is_catch_all_route(&route.destination, has_gateway)).then_some((route.destination, route.device)),
        );
        hops.extend(route.via.map(|hop| (hop, route.device)));
    })?;

    // Skip loopback addresses, which any program may choose freely.
    addresses(&socket, |at| hops.extend((at.index != LOOPBACK).then_some((at.address, at.index))))?;
    let hops = hops.into_iter().filter(|(address, _)| !is_link_local(*address));
    found.extend(hops.filter_map(|(address, device)| Some((super::rtnetlink::host_subnet(address).ok()?, device))));
    let named = |(subnet, device): (IpSubnet, u32)| Some((subnet, others.get(&device)?.name.clone()));
    Ok(found.into_iter().filter_map(named).collect())
}

/// Returns whether a route is a catch-all like the default route. That applies to a prefix of /8 or shorter. It also
/// applies to a route for a whole private range through a gateway or point-to-point link, which is common in corporate
/// networks and VPNs.
fn is_catch_all_route(destination: &IpSubnet, has_gateway: bool) -> bool {
    const PRIVATE: [([u8; 4], u8); 3] = [([10, 0, 0, 0], 8), ([172, 16, 0, 0], 12), ([192, 168, 0, 0], 16)];
    let covers =
        |(first, prefix): &([u8; 4], u8)| destination.prefix() <= *prefix && destination.contains(IpAddr::from(*first));
    destination.prefix() <= 8 || has_gateway && PRIVATE.iter().any(covers)
}

/// Returns the interface of a route to exactly `destination` that Orca did not create, if there is one.
pub(super) fn foreign_route_device(socket: &Netlink, destination: IpSubnet) -> Result<Option<String>, Error> {
    let mut found = None;
    routes(socket, |payload| {
        let route = ForeignRoute::read(payload).filter(|route| route.destination == destination);
        found = found.or(route.map(|route| route.device));
    })?;
    let mut name = None;
    devices(socket, |device| name = name.take().or((Some(device.index) == found).then_some(device.name)))?;
    Ok(name)
}

/// Parses the route that the kernel added for the subnet of an address. Returns the subnet and the interface index.
fn prefix_route(payload: &[u8]) -> Option<(IpSubnet, u32)> {
    let route = ForeignRoute::read(payload).filter(|_| payload.get(5) == Some(&KERNEL_PROTOCOL))?;
    (route.destination.size() > 1).then_some((route.destination, route.device))
}

/// Returns the subnets that the kernel routes to an interface because of its addresses.
pub(super) fn prefix_routes_of(socket: &Netlink, index: u32) -> Result<Vec<IpSubnet>, Error> {
    let mut all = Vec::new();
    routes(socket, |payload| all.extend(prefix_route(payload).filter(|(_, at)| *at == index).map(|(to, _)| to)))?;
    Ok(all)
}

/// Returns all addresses of the interface with this index.
pub(super) fn addresses_of(socket: &Netlink, index: u32) -> Result<Vec<InterfaceAddress>, Error> {
    let mut all = Vec::new();
    addresses(socket, |found| all.extend((found.index == index).then_some(found)))?;
    Ok(all)
}

/// Returns all addresses of the named interface, or `None` if it does not exist.
pub fn device_addresses(name: &str) -> Result<Option<Vec<IpAddr>>, Error> {
    let socket = Netlink::route()?;
    let device = super::rtnetlink::find(&socket, name)?;
    let found = device.map(|device| addresses_of(&socket, device.index)).transpose()?;
    Ok(found.map(|all| all.iter().map(|at| at.address).collect()))
}

/// Returns the MTU of the interface that has `address`, or `None` if no interface has it.
pub fn mtu_for_address(address: IpAddr) -> Result<Option<u32>, Error> {
    let socket = Netlink::route()?;
    let mut index = None;
    addresses(&socket, |found| index = index.or((found.address == address).then_some(found.index)))?;
    let Some(index) = index else { return Ok(None) };
    let mut mtu = None;

    // Query only this interface, because a node has two interfaces for each container.
    socket.query(
        "an interface",
        RTM_GETLINK,
        0,
        &link_header(index, 0, 0),
        |_| {},
        |payload| {
            let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
            mtu = attribute(attributes, IFLA_MTU).and_then(|value| read_u32(value, 0));
        },
    )?;
    Ok(mtu)
}

/// Returns all IP addresses of this host.
pub fn local_addresses() -> Result<BTreeSet<IpAddr>, Error> {
    let mut all = BTreeSet::new();
    addresses(&Netlink::route()?, |found| {
        all.insert(found.address);
    })?;
    Ok(all)
}

/// Returns the addresses of the physical interfaces that are up, except link-local addresses.
///
/// # Errors
/// Fails if the kernel cannot be queried.
pub fn physical_addresses() -> Result<Vec<IpAddr>, Error> {
    let socket = Netlink::route()?;
    let mut physical = BTreeSet::new();
    let mut all = Vec::new();
    devices(&socket, |it| physical.extend((it.is_up && !it.is_virtual && it.index != LOOPBACK).then_some(it.index)))?;
    addresses(&socket, |found| all.extend(physical.contains(&found.index).then_some(found.address)))?;
    all.retain(|address| !is_link_local(*address));
    Ok(all)
}

fn header<const LEN: usize>(family: Family) -> [u8; LEN] {
    let mut header = [0; LEN];
    if let Some(first) = header.first_mut() {
        *first = family_number(family);
    }
    header
}

/// A network interface from a link dump.
pub(super) struct Device {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) alias: Option<String>,
    pub(super) is_up: bool,
    /// Whether the interface is a point-to-point link, as VPN interfaces are.
    is_point_to_point: bool,
    /// Whether the interface has a link type such as `bridge` or `veth`.
    is_virtual: bool,
    /// The index of the bridge that the interface is a port of.
    master: Option<u32>,
}

/// Calls `each` for every network interface.
pub(super) fn devices(socket: &Netlink, mut each: impl FnMut(Device)) -> Result<(), Error> {
    socket.query(
        "interfaces",
        RTM_GETLINK,
        NLM_F_DUMP,
        &link_header(0, 0, 0),
        |_| {},
        |payload| {
            let attributes = payload.get(LINK_HEADER_LEN..).unwrap_or_default();
            let text = |kind| attribute(attributes, kind).map(read_text);
            if let (Some(index), Some(flags), Some(name)) =
                (read_u32(payload, 4), read_u32(payload, 8), text(IFLA_IFNAME))
            {
                let master = attribute(attributes, IFLA_MASTER).and_then(|value| read_u32(value, 0));
                let is_point_to_point = flags & IFF_POINTOPOINT != 0;
                each(Device {
                    index,
                    name,
                    alias: text(IFLA_IFALIAS),
                    is_up: flags & IFF_UP != 0,
                    is_point_to_point,
                    is_virtual: attribute(attributes, IFLA_LINKINFO)
                        .is_some_and(|info| attribute(info, IFLA_INFO_KIND).is_some()),
                    master,
                });
            }
        },
    )
}

/// An IP address from an address dump.
pub(super) struct InterfaceAddress {
    pub(super) index: u32,
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
    label: String,
    metric: Option<u32>,
}

pub(super) fn addresses(socket: &Netlink, mut each: impl FnMut(InterfaceAddress)) -> Result<(), Error> {
    for family in Family::ALL {
        socket.query(
            "addresses",
            RTM_GETADDR,
            NLM_F_DUMP,
            &header::<ADDRESS_HEADER_LEN>(family),
            |_| {},
            |payload| {
                let attributes = payload.get(ADDRESS_HEADER_LEN..).unwrap_or_default();
                let label = attribute(attributes, IFA_LABEL).map(read_text).unwrap_or_default();
                let metric = attribute(attributes, IFA_RT_PRIORITY).and_then(|value| read_u32(value, 0));
                // For IPv6, `IFA_LOCAL` is present only if the address has a peer address.
                let value = attribute(attributes, IFA_LOCAL).or_else(|| attribute(attributes, IFA_ADDRESS));
                if let (Some(index), Some(address), Some(&prefix)) =
                    (read_u32(payload, 4), value.and_then(read_ip), payload.get(1))
                {
                    each(InterfaceAddress { index, address, prefix, label, metric });
                }
            },
        )?;
    }
    Ok(())
}

pub(super) fn routes(socket: &Netlink, mut each: impl FnMut(&[u8])) -> Result<(), Error> {
    for family in Family::ALL {
        let header = header::<ROUTE_HEADER_LEN>(family);
        socket.query("routes", RTM_GETROUTE, NLM_F_DUMP, &header, |_| {}, &mut each)?;
    }
    Ok(())
}

/// Calls `each` with the interface index and the destination of Orca's routes, except default routes.
pub(super) fn own_routes(socket: &Netlink, mut each: impl FnMut(u32, IpSubnet)) -> Result<(), Error> {
    routes(socket, |payload| {
        if let Some(OwnRoute { device, destination: Some(to), .. }) = OwnRoute::read(payload) {
            each(device, to);
        }
    })
}

/// A route in the main table that Orca did not create.
struct ForeignRoute {
    destination: IpSubnet,
    /// The next hop, or `None` if the destination is on-link.
    via: Option<IpAddr>,
    device: u32,
}

impl ForeignRoute {
    /// Parses a route message. Skips link-local and multicast destinations, which every IPv6 interface has, and the
    /// kernel's own IPv6 routes to loopback addresses.
    fn read(payload: &[u8]) -> Option<Self> {
        let header = payload.get(..ROUTE_HEADER_LEN)?;
        let attributes = payload.get(ROUTE_HEADER_LEN..)?;
        // A multipath route lists its next hops in `RTA_MULTIPATH`. Use the first one.
        let hops = attribute(attributes, RTA_MULTIPATH);
        let device =
            attribute(attributes, RTA_OIF).and_then(|value| read_u32(value, 0)).or_else(|| read_u32(hops?, 4))?;

        if header[4] != RT_TABLE_MAIN
            || header[5] == ROUTE_PROTOCOL
            || (header[5], device) == (KERNEL_PROTOCOL, LOOPBACK)
        {
            return None;
        }

        let destination = attribute(attributes, RTA_DST).and_then(read_ip).unwrap_or(family_of(header)?.unspecified());
        if matches!(destination, IpAddr::V6(v6) if v6.is_unicast_link_local() || v6.is_multicast()) {
            return None;
        }

        Some(Self {
            destination: IpSubnet::new(destination, header[1])?,
            via: attribute(attributes, RTA_GATEWAY)
                .or_else(|| attribute(hops?.get(8..)?, RTA_GATEWAY))
                .and_then(read_ip),
            device,
        })
    }
}

/// Returns the address family in a route header.
pub(super) fn family_of(header: &[u8]) -> Option<Family> {
    Family::ALL.into_iter().find(|family| Some(&family_number(*family)) == header.first())
}

/// A route that Orca created.
struct OwnRoute {
    family: Family,
    /// The destination, or `None` for a default route.
    destination: Option<IpSubnet>,
    source: Option<IpAddr>,
    device: u32,
    table: u32,
}

impl OwnRoute {
    fn read(payload: &[u8]) -> Option<Self> {
        let header = payload.get(..ROUTE_HEADER_LEN)?;
        let attributes = payload.get(ROUTE_HEADER_LEN..)?;
        if header[5] != ROUTE_PROTOCOL {
            return None;
        }
        let family = family_of(header)?;
        let number = |kind| attribute(attributes, kind).and_then(|value| read_u32(value, 0));
        let address = |kind| attribute(attributes, kind).and_then(read_ip);
        let destination = address(RTA_DST).and_then(|address| IpSubnet::new(address, header[1]));
        Some(Self {
            family,
            destination,
            source: address(RTA_PREFSRC),
            device: number(RTA_OIF)?,
            table: number(RTA_TABLE)?,
        })
    }
}
