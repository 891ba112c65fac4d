//! The address pools from which a node chooses subnets, and the addressing of its default network.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Families, IpamError, IpamRequest, UsedSubnet, pools};
use crate::{AddressPool, AddressRange, DnsConfig, IpSubnet};

/// Docker's pools for local networks, as (base address, pool prefix length, subnet prefix length).
///
/// Source: moby, `libnetwork/ipamutils/utils.go`.
const DOCKER_POOLS: [([u8; 4], u8, u8); 5] = [
    ([172, 17, 0, 0], 16, 16),
    ([172, 18, 0, 0], 15, 16),
    ([172, 20, 0, 0], 14, 16),
    ([172, 24, 0, 0], 13, 16),
    ([192, 168, 0, 0], 16, 20),
];

/// Returns the IPv4 pools that a node uses unless `--default-address-pool` names others.
pub fn default_pools() -> Vec<AddressPool> {
    let pool = |(address, length, prefix): ([u8; 4], u8, u8)| {
        Some(AddressPool { base: IpSubnet::new(address.into(), length)?, prefix })
    };
    DOCKER_POOLS.into_iter().filter_map(pool).collect()
}

/// The subnets that a new network can get.
#[derive(Debug, Clone, Default)]
pub struct AddressSpace {
    /// The pools of both address families, in order of preference.
    pub pools: Vec<AddressPool>,
    /// The subnets that no new subnet may overlap.
    pub taken: Vec<UsedSubnet>,
    /// The subnets that are skipped when a subnet is chosen, but that a user may still request.
    pub avoided: Vec<IpSubnet>,
}

impl AddressSpace {
    /// Returns the lowest free subnet of the first pool that has one.
    pub(super) fn choose(&self, is_ipv4: bool) -> Result<IpSubnet, IpamError> {
        let of_family = || self.pools.iter().filter(|pool| pool.base.is_ipv4() == is_ipv4);
        of_family().find_map(|pool| self.first_free(*pool)).ok_or_else(|| IpamError::Exhausted {
            family: if is_ipv4 { "IPv4" } else { "IPv6" },
            pools: of_family().map(|pool| pool.base.to_string()).collect::<Vec<_>>().join(", "),
        })
    }

    fn first_free(&self, AddressPool { base, prefix }: AddressPool) -> Option<IpSubnet> {
        let mut index = 0u128;
        loop {
            let candidate = base.block(prefix, index)?;
            let Some(other) = self.obstacle(candidate) else { return Some(candidate) };
            // Skip the whole obstacle, because it can cover billions of an IPv6 pool's subnets.
            let end = base.offset_of(other.nth(other.size() - 1)?)?;
            index = (end / candidate.size()).max(index).checked_add(1)?;
        }
    }

    fn obstacle(&self, subnet: IpSubnet) -> Option<IpSubnet> {
        let taken = self.taken.iter().map(|used| used.subnet);
        taken.chain(self.avoided.iter().copied()).find(|other| other.overlaps(&subnet))
    }

    /// Returns whether `subnet` is one of the pools' subnets and is free.
    fn offers(&self, subnet: IpSubnet) -> bool {
        let has_it = |pool: &AddressPool| pool.prefix == subnet.prefix() && pool.base.contains(subnet.network());
        self.pools.iter().any(has_it) && self.obstacle(subnet).is_none()
    }
}

/// A daemon's settings for its local networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalNetworkConfig {
    /// The pools for new subnets. An address family without a pool uses the default ones.
    pub pools: Vec<AddressPool>,
    /// The driver options of new bridge networks, unless a network sets them itself.
    pub default_options: BTreeMap<String, String>,
    pub bridge: DefaultBridge,
    /// The DNS settings of containers that do not have their own.
    pub dns: DnsConfig,
    /// The addresses that `host-gateway` stands for. If empty, it is the gateway of the default network.
    pub host_gateways: Vec<IpAddr>,
}

/// The settings of the default `bridge` network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DefaultBridge {
    /// The gateway and its IPv4 subnet (`--bip`). `None` chooses a subnet from the pools.
    pub address: Option<(IpAddr, IpSubnet)>,
    /// The IPv4 range for containers (`--fixed-cidr`). It is also the subnet if no known subnet contains it.
    pub range: Option<IpSubnet>,
    pub ipv6: bool,
    /// The IPv6 subnet (`--fixed-cidr-v6`). `None` chooses a subnet from the pools.
    pub subnet_v6: Option<IpSubnet>,
    /// The next hops of the containers' default routes (`--default-gateway`), at most one per address family.
    pub routers: Vec<IpAddr>,
    /// Driver options.
    pub options: BTreeMap<String, String>,
}

impl DefaultBridge {
    /// Chooses the addresses of the default network. A subnet of `previous`, the network's last addresses, is kept
    /// while it is in the pools and free.
    ///
    /// # Errors
    /// Fails if the settings contradict each other, a configured subnet overlaps a network, or no subnet is free.
    pub fn pools(&self, previous: &[AddressRange], space: &AddressSpace) -> Result<Vec<AddressRange>, IpamError> {
        let kept = |is_ipv4: bool| {
            let mut subnets = previous.iter().map(|pool| pool.subnet);
            subnets.find(|subnet| subnet.is_ipv4() == is_ipv4 && space.offers(*subnet))
        };
        let has_range = |subnet: &IpSubnet| {
            self.range.is_none_or(|range| subnet.contains(range.network()) && subnet.prefix() <= range.prefix())
        };
        let v4 = self.address.map(|(_, subnet)| subnet).or_else(|| kept(true).filter(has_range)).or(self.range);
        let v4 = v4.map_or_else(|| space.choose(true), Ok)?;
        let v6 = self.subnet_v6.or_else(|| kept(false)).filter(|_| self.ipv6);

        // The gateway of a kept subnet stays where it was, instead of moving into the range.
        let gateway = self.address.map(|(gateway, _)| gateway).or_else(|| v4.nth(1));
        let request = IpamRequest {
            subnets: [v4].into_iter().chain(v6).collect(),
            ranges: self.range.into_iter().collect(),
            gateways: gateway.into_iter().collect(),
            auxiliary: self.routers.iter().map(|at| (AddressRange::router_key(at.is_ipv4()).into(), *at)).collect(),
            options: BTreeMap::new(),
        };
        pools(Families { ipv4: true, ipv6: self.ipv6 }, &request, space)
    }
}
