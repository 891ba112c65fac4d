//! IP address families. IPv4 and IPv6 use the same rules but are handled separately.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::IpSubnet;
use serde::{Deserialize, Serialize};

use crate::peers::ConntrackZone;

/// An IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// Returns the family of `address`.
    pub const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// Returns the address to which re-injected packets are sent through the node's veth pair, and the next hop for
    /// that address.
    pub const fn reinject_addresses(self) -> [IpAddr; 2] {
        match self {
            Self::V4 => [IpAddr::V4(Ipv4Addr::new(169, 254, 1, 2)), IpAddr::V4(Ipv4Addr::new(169, 254, 1, 3))],
            Self::V6 => [
                IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7263, 0x6100, 0, 0, 0, 0, 2)),
                IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0x6f72, 3)),
            ],
        }
    }

    /// Returns the next hop of the routes of a container on a routed network.
    ///
    /// It is a link-local address of the host that is the same on every veth, so networks need not reserve an address
    /// for it.
    pub const fn next_hop(self) -> IpAddr {
        match self {
            Self::V4 => IpAddr::V4(super::NEXT_HOP),
            Self::V6 => IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)),
        }
    }

    /// Returns the next hop of the route to the node that `zone` identifies.
    pub const fn zone_next_hop(self, zone: ConntrackZone) -> IpAddr {
        let number = zone.number();
        match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::new(169, 254, (number >> 8) as u8, number as u8)),
            Self::V6 => IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0x6f72, number)),
        }
    }

    /// Returns the unspecified address, `0.0.0.0` or `::`.
    pub const fn unspecified(self) -> IpAddr {
        match self {
            Self::V4 => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Self::V6 => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        }
    }

    /// Returns the length of an address in bits.
    pub const fn width(self) -> u8 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }

    /// Returns whether `subnet` belongs to this family.
    pub const fn matches(self, subnet: &IpSubnet) -> bool {
        subnet.is_ipv4() == matches!(self, Self::V4)
    }
}
