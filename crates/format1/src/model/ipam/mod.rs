//! IP address management for local-scope networks: chooses or validates subnets, ranges and gateways. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::model::IpSubnet;

/// Addresses that no container network may contain: a route to them would break every node that has the network.
const SPECIAL_ADDRESSES: [(IpAddr, &str); 6] = [
    (IpAddr::V4(Ipv4Addr::UNSPECIFIED), "unspecified"),
    (IpAddr::V4(Ipv4Addr::LOCALHOST), "loopback"),
    (IpAddr::V4(Ipv4Addr::new(224, 0, 0, 1)), "multicast"),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), "loopback"),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1)), "link-local"),
    (IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)), "multicast"),
];

/// The reason a network's addressing options are invalid or cannot be satisfied. Where Docker has the same error, the
/// message contains Docker's text, because scripts and search engines match it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IpamError {
    #[error("subnet {subnet} contains the {kind} address {address}; choose a private subnet")]
    Special { subnet: IpSubnet, kind: &'static str, address: IpAddr },
}

/// Checks that `subnet` contains no loopback, multicast or similar address that the host needs for itself.
///
/// # Errors
/// Returns [`IpamError::Special`].
pub fn check_routable(subnet: IpSubnet) -> Result<(), IpamError> {
    let special = SPECIAL_ADDRESSES.into_iter().find(|(address, _)| subnet.contains(*address));
    special.map_or(Ok(()), |(address, kind)| Err(IpamError::Special { subnet, kind, address }))
}
