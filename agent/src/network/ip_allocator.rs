//! IP address allocation for containers. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::IpSubnet;

/// The reason why an IP address could not be allocated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    /// All addresses in the node's address blocks are in use.
    #[error(
        "no available {0} addresses on this network's address pools; stop containers, or use a larger subnet or --ip-range"
    )]
    Exhausted(&'static str),
    /// The requested static address is already in use.
    #[error("Address already in use: {0}")]
    InUse(IpAddr),
    /// The requested static address is outside the subnets, or is a network or broadcast address.
    #[error("address {0} is not a usable address of the network's subnets")]
    Unusable(IpAddr),
}

/// Returns `fixed` if it is given, otherwise the lowest free address in `blocks`.
///
/// All arguments must be of the same address family. The first and last address of a subnet are never allocated, unless
/// the subnet has at most two addresses.
///
/// # Errors
/// Returns [`AllocationError`] if the blocks are exhausted, or if `fixed` is in use or unusable.
pub fn allocate(
    subnets: &[IpSubnet],
    blocks: &[IpSubnet],
    used: &BTreeSet<IpAddr>,
    fixed: Option<IpAddr>,
) -> Result<IpAddr, AllocationError> {
    let usable = |address: &IpAddr| subnets.iter().any(|subnet| subnet.is_usable(*address));
    if let Some(address) = fixed {
        return match (usable(&address), used.contains(&address)) {
            (false, _) => Err(AllocationError::Unusable(address)),
            (true, true) => Err(AllocationError::InUse(address)),
            (true, false) => Ok(address),
        };
    }
    let mut candidates = blocks.iter().flat_map(|block| (0..block.size()).map_while(|offset| block.nth(offset)));
    let family = if subnets.iter().all(IpSubnet::is_ipv4) { "IPv4" } else { "IPv6" };
    candidates.find(|address| usable(address) && !used.contains(address)).ok_or(AllocationError::Exhausted(family))
}

/// Returns the node's gateway address in `subnet`: the first free, usable address of the node's blocks in that subnet.
pub fn gateway(subnet: IpSubnet, blocks: &[IpSubnet], used: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    let blocks: Vec<_> = blocks.iter().filter(|block| subnet.contains(block.network())).copied().collect();
    allocate(&[subnet], &blocks, used, None).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nets(texts: &[&str]) -> Vec<IpSubnet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn allocates_in_order_and_skips_network_and_broadcast() {
        let subnets = nets(&["10.0.0.0/24"]);
        let blocks = nets(&["10.0.0.0/30", "10.0.0.252/30"]);
        let mut used = BTreeSet::new();
        let mut given = Vec::new();
        while let Ok(address) = allocate(&subnets, &blocks, &used, None) {
            used.insert(address);
            given.push(address.to_string());
        }
        assert_eq!(given, ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.252", "10.0.0.253", "10.0.0.254"]);
        assert_eq!(allocate(&subnets, &blocks, &used, None), Err(AllocationError::Exhausted("IPv4")));
    }

    #[test]
    fn static_address_must_be_free_and_usable() {
        let subnets = nets(&["10.0.0.0/24"]);
        let fixed = |text: &str| {
            allocate(&subnets, &[], &BTreeSet::from(["10.0.0.9".parse().unwrap()]), Some(text.parse().unwrap()))
        };
        assert!(fixed("10.0.0.10").is_ok());
        assert!(matches!(fixed("10.0.0.9"), Err(AllocationError::InUse(_))));
        for outside in ["10.0.0.0", "10.0.0.255", "10.0.1.1", "::1"] {
            assert!(matches!(fixed(outside), Err(AllocationError::Unusable(_))), "{outside}");
        }
    }

    proptest! {
        #[test]
        fn allocated_address_is_free_and_in_subnet(used in proptest::collection::btree_set(0u8..=255, 0..256)) {
            let subnets = nets(&["10.0.0.0/24"]);
            let used: BTreeSet<IpAddr> = used.into_iter().map(|last| IpAddr::from([10, 0, 0, last])).collect();
            match allocate(&subnets, &subnets, &used, None) {
                Ok(address) => prop_assert!(subnets[0].contains(address) && !used.contains(&address)),
                Err(error) => {
                    prop_assert_eq!(error, AllocationError::Exhausted("IPv4"));
                    prop_assert!(used.len() >= 254);
                }
            }
        }
    }
}
