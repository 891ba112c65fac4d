//! IP address management for local-scope networks: chooses or validates subnets, ranges and gateways. Pure.

mod default_pools;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{AddressRange, IpSubnet};

pub use default_pools::{AddressSpace, DefaultBridge, LocalNetworkConfig, default_pools};
pub use request::{CreateNetwork, InvalidNetwork};

/// Addresses that no container network may contain: a route to them would break every node that has the network.
const SPECIAL_ADDRESSES: [(IpAddr, &str); 6] = [
    (IpAddr::V4(Ipv4Addr::UNSPECIFIED), "unspecified"),
    (IpAddr::V4(Ipv4Addr::LOCALHOST), "loopback"),
    (IpAddr::V4(Ipv4Addr::new(224, 0, 0, 1)), "multicast"),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), "loopback"),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)), "link-local"),
    (IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)), "multicast"),
];

/// The maximum number of subnets of a network.
const MAX_SUBNETS: usize = 256;

/// The IP address families that are enabled on a network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Families {
    pub ipv4: bool,
    pub ipv6: bool,
}

impl Families {
    pub const NONE: Self = Self { ipv4: false, ipv6: false };
    pub const V4: Self = Self { ipv4: true, ipv6: false };
    pub const V6: Self = Self { ipv4: false, ipv6: true };
    pub const BOTH: Self = Self { ipv4: true, ipv6: true };

    fn allows(self, subnet: &IpSubnet) -> bool {
        if subnet.is_ipv4() { self.ipv4 } else { self.ipv6 }
    }
}

/// The addressing options requested for a new network.
#[derive(Debug, Clone, Default)]
pub struct IpamRequest {
    /// The requested subnets. If empty, subnets are chosen automatically.
    pub subnets: Vec<IpSubnet>,
    /// The ranges within the subnets from which container addresses are allocated.
    pub ranges: Vec<IpSubnet>,
    /// The gateway addresses, which the node itself uses.
    pub gateways: Vec<IpAddr>,
    /// Addresses reserved for other hosts, by name.
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// IPAM driver options, which are stored but have no effect.
    pub options: BTreeMap<String, String>,
}

/// An existing subnet that a new subnet must not overlap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedSubnet {
    /// The subnet's owner as shown in error messages, such as `network front`.
    pub owner: String,
    pub subnet: IpSubnet,
}

/// The reason a network's addressing options are invalid or cannot be satisfied. Where Docker has the same error, the
/// message contains Docker's text, because scripts and search engines match it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IpamError {
    #[error(
        "Pool overlaps with other one on this address space: subnet {subnet} overlaps {other} of {by}; choose another subnet"
    )]
    Overlap { subnet: IpSubnet, other: IpSubnet, by: String },
    #[error(
        "could not find an available, non-overlapping {family} address pool among the defaults ({pools}); run `orca network prune`, specify a subnet, or start the daemon with --default-address-pool"
    )]
    Exhausted { family: &'static str, pools: String },
    #[error("{what} {value} is outside the network's subnets")]
    Outside { what: &'static str, value: String },
    #[error("{what} {value} is not a usable address of subnet {subnet}")]
    Unusable { what: String, value: IpAddr, subnet: IpSubnet },
    #[error("cannot add subnet {0}: only macvlan and ipvlan networks support multiple subnets per address family")]
    DuplicateFamily(IpSubnet),
    #[error("too many subnets: a network can have at most {MAX_SUBNETS}")]
    TooManySubnets,
    #[error("duplicate {what} {value} for subnet {subnet}")]
    Duplicate { what: &'static str, value: String, subnet: IpSubnet },
    #[error("subnet {0} is too small: it needs an address for the node and one for a container")]
    TooSmall(IpSubnet),
    #[error("subnet {0} is too small for a swarm network: each node needs a block of at least 4 addresses")]
    TooSmallForSwarm(IpSubnet),
    #[error("subnet {0} was specified, but the network has no {1}: {2}")]
    FamilyDisabled(IpSubnet, &'static str, &'static str),
    #[error("the network has neither IPv4 nor IPv6 enabled")]
    NoFamily,
    #[error("subnet {0} is link-local or multicast and cannot be used for a network; choose a subnet in fd00::/8")]
    LinkLocal(IpSubnet),
    #[error("subnet {subnet} contains the {kind} address {address}; choose a private subnet")]
    Special { subnet: IpSubnet, kind: &'static str, address: IpAddr },
}

impl IpamRequest {
    /// Checks that there is at most one subnet per address family, as bridge and overlay networks require.
    ///
    /// # Errors
    /// Returns [`IpamError::DuplicateFamily`] with the second subnet.
    pub fn check_single_subnets(&self) -> Result<(), IpamError> {
        let second = |is_ipv4| self.subnets.iter().filter(|subnet| subnet.is_ipv4() == is_ipv4).nth(1);
        second(true).or_else(|| second(false)).map_or(Ok(()), |subnet| Err(IpamError::DuplicateFamily(*subnet)))
    }

    /// Removes the IPv6 settings. Docker ignores them on a network that does not enable IPv6.
    pub fn remove_ipv6(&mut self) {
        self.subnets.retain(IpSubnet::is_ipv4);
        self.ranges.retain(IpSubnet::is_ipv4);
        self.gateways.retain(IpAddr::is_ipv4);
        self.auxiliary.retain(|_, address| address.is_ipv4());
    }
}

/// Builds a network's address pools from the requested options, IPv4 first. An enabled address family without a
/// requested subnet gets one from `space`.
///
/// # Errors
/// Fails if the options are inconsistent, a requested subnet is taken, or no subnet is free.
pub fn pools(families: Families, request: &IpamRequest, space: &AddressSpace) -> Result<Vec<AddressRange>, IpamError> {
    if families == Families::NONE {
        return Err(IpamError::NoFamily);
    }
    if request.subnets.len() > MAX_SUBNETS {
        return Err(IpamError::TooManySubnets);
    }

    let is_other = |subnet: &&IpSubnet| !families.allows(subnet);
    if let Some(subnet) = request.subnets.iter().find(is_other) {
        let [family, hint] = if subnet.is_ipv4() { ["IPv4", "omit --ipv4=false"] } else { ["IPv6", "add --ipv6"] };
        return Err(IpamError::FamilyDisabled(*subnet, family, hint));
    }

    check_inside_subnets(request)?;
    let mut subnets = request.subnets.clone();
    for (is_ipv4, enabled) in [(true, families.ipv4), (false, families.ipv6)] {
        if enabled && !subnets.iter().any(|subnet| subnet.is_ipv4() == is_ipv4) {
            subnets.push(space.choose(is_ipv4)?);
        }
    }

    subnets.sort_by_key(|subnet| !subnet.is_ipv4());
    let mut taken = space.taken.clone();
    let mut pools = Vec::new();
    for subnet in subnets {
        check_subnet(subnet, &taken)?;
        pools.push(pool(subnet, request)?);
        taken.push(UsedSubnet { owner: "the same network".into(), subnet });
    }
    Ok(pools)
}

/// Checks that every range, gateway and auxiliary address belongs to a requested subnet.
fn check_inside_subnets(request: &IpamRequest) -> Result<(), IpamError> {
    let inside = |address: IpAddr| request.subnets.iter().any(|subnet| subnet.contains(address));
    let outside = |what, value: String| Err(IpamError::Outside { what, value });
    if let Some(range) = request.ranges.iter().find(|range| !inside(range.network())) {
        return outside("IP range", range.to_string());
    }
    if let Some(gateway) = request.gateways.iter().find(|gateway| !inside(**gateway)) {
        return outside("gateway", gateway.to_string());
    }

    match request.auxiliary.iter().find(|(_, address)| !inside(**address)) {
        Some((name, address)) => outside("auxiliary address", format!("{name}={address}")),
        None => Ok(()),
    }
}

/// Checks that `subnet` contains no loopback, multicast or similar address that the host needs for itself.
///
/// # Errors
/// Returns [`IpamError::Special`].
pub fn check_routable(subnet: IpSubnet) -> Result<(), IpamError> {
    let special = SPECIAL_ADDRESSES.into_iter().find(|(address, _)| subnet.contains(*address));
    special.map_or(Ok(()), |(address, kind)| Err(IpamError::Special { subnet, kind, address }))
}

/// Checks that the managers can lease a block of `subnet` to a node.
///
/// # Errors
/// Returns [`IpamError::TooSmallForSwarm`].
pub fn check_leasable(subnet: IpSubnet) -> Result<(), IpamError> {
    if subnet.size() < 4 { Err(IpamError::TooSmallForSwarm(subnet)) } else { Ok(()) }
}

fn check_subnet(subnet: IpSubnet, taken: &[UsedSubnet]) -> Result<(), IpamError> {
    if matches!(subnet.network(), IpAddr::V6(first) if first.is_unicast_link_local() || first.is_multicast()) {
        return Err(IpamError::LinkLocal(subnet));
    }

    check_routable(subnet)?;
    if subnet.size() < if subnet.is_ipv4() { 2 } else { 4 } {
        return Err(IpamError::TooSmall(subnet));
    }

    match taken.iter().find(|other| other.subnet.overlaps(&subnet)) {
        Some(UsedSubnet { owner, subnet: other }) => {
            Err(IpamError::Overlap { subnet, other: *other, by: owner.clone() })
        }
        None => Ok(()),
    }
}

fn pool(subnet: IpSubnet, request: &IpamRequest) -> Result<AddressRange, IpamError> {
    let mut ranges = request.ranges.iter().filter(|range| subnet.contains(range.network()));
    let mut gateways = request.gateways.iter().filter(|gateway| subnet.contains(**gateway));
    let range = ranges.next().copied();
    let gateway = gateways.next().copied();
    if let Some(second) = ranges.next() {
        return Err(IpamError::Duplicate { what: "IP range", value: second.to_string(), subnet });
    }
    if let Some(second) = gateways.next() {
        return Err(IpamError::Duplicate { what: "gateway", value: second.to_string(), subnet });
    }
    if let Some(range) = range.filter(|range| range.prefix() < subnet.prefix()) {
        return Err(IpamError::Outside { what: "IP range", value: range.to_string() });
    }

    let auxiliary: BTreeMap<String, IpAddr> = request
        .auxiliary
        .iter()
        .filter(|(_, address)| subnet.contains(**address))
        .map(|(name, address)| (name.clone(), *address))
        .collect();

    // As in Docker, the default gateway is the first address that a container could otherwise get.
    let first_free = (0..2).filter_map(|offset| range.unwrap_or(subnet).nth(offset)).find(|at| subnet.is_usable(*at));
    let gateway = gateway.or(first_free).ok_or(IpamError::TooSmall(range.unwrap_or(subnet)))?;
    if !subnet.is_usable(gateway) {
        return Err(IpamError::Unusable { what: "gateway".into(), value: gateway, subnet });
    }
    if let Some((name, address)) = auxiliary.iter().find(|(_, address)| **address == gateway) {
        return Err(IpamError::Duplicate { what: "address", value: format!("{name}={address}"), subnet });
    }

    let pool = AddressRange { subnet, range, gateway, has_implied_gateway: false, auxiliary };
    match pool.router().filter(|router| !subnet.is_usable(*router)) {
        Some(value) => Err(IpamError::Unusable { what: "default gateway".into(), value, subnet }),
        None => Ok(pool),
    }
}
