//! The virtual IPs and ports that are allocated to a service.

use std::net::IpAddr;

use crate::{NetworkId, PortSpec};

/// The VIPs and ports that the allocator assigned to a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// One VIP per network and address family, for the service and for each named endpoint that needs one.
    pub vips: Vec<Vip>,
    /// The ports from the spec, each with its published port assigned.
    pub ports: Vec<PortSpec>,
}

impl Endpoint {
    /// Returns the VIPs to which the service's own name resolves.
    pub fn own_vips(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| vip.key.is_none())
    }
}

/// A service's virtual IP (VIP) on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vip {
    pub network: NetworkId,
    /// An address in the network's subnet.
    pub address: IpAddr,
    /// The [key](crate::NamedEndpoint::vip_key) of a named endpoint, or `None` for the service's own VIP.
    pub key: Option<String>,
}

impl Vip {
    /// Returns whether two services cannot have these VIPs. Only endpoints with the same key share an address.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.address == other.address && (self.key.is_none() || self.key != other.key)
    }
}
