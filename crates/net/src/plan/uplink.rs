//! The names and addresses of the uplink, through which pasta connects a private node namespace to the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Family;

/// The name of pasta's TAP device.
pub const DEVICE: &str = "orca-uplink";
/// The MAC address of pasta's end.
pub const ROUTER_MAC: [u8; 6] = [2, 0x6f, 0x72, 0x63, 0x61, 2];
/// The mark, and the routing table, of replies to netd when it connects from a client's address.
pub const RELAY_MARK: u32 = 0x6f73_0000;

/// Returns the address of the device. pasta would copy the host's, which changes and would become unreachable.
pub const fn address(family: Family) -> IpAddr {
    match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::new(169, 254, 1, 5)),
        Family::V6 => IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7263, 0x6100, 0, 0, 0, 0, 5)),
    }
}

/// Returns the next hop of the default route.
pub const fn router(family: Family) -> IpAddr {
    match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::new(169, 254, 1, 6)),
        Family::V6 => family.next_hop(),
    }
}

/// Returns whether `address` means the same host on both sides of the uplink.
pub const fn is_routable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !is_link_local && !address.is_loopback()
}
