//! Counts the used and free addresses of a network.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::network::{Endpoint, Network};
use api::types::AddressRange;
use model::IpSubnet;

use crate::types::{IpamStatus, NetworkStatus, SubnetStatus};

/// Counts the addresses of a local network. Returns `None` for a cluster network, which has endpoints on other nodes.
pub fn network_status(network: &Network) -> Option<NetworkStatus> {
    let pools = &network.network.as_ref().filter(|_| network.stack.is_none())?.pools;
    let subnets = pools.iter().filter_map(|pool| Some((pool.subnet.clone(), subnet_status(pool, &network.endpoints)?)));
    Some(NetworkStatus { ipam: IpamStatus { subnets: subnets.collect() } })
}

fn subnet_status(pool: &AddressRange, endpoints: &[Endpoint]) -> Option<SubnetStatus> {
    let subnet: IpSubnet = pool.subnet.parse().ok()?;
    let range: IpSubnet = pool.range.as_ref().unwrap_or(&pool.subnet).parse().ok()?;

    let assigned = endpoints.iter().flat_map(|it| &it.addresses).chain(pool.auxiliary.values()).chain([&pool.gateway]);
    let mut used: BTreeSet<IpAddr> = assigned.filter_map(|text| text.split('/').next()?.parse().ok()).collect();
    used.retain(|address| subnet.contains(*address));

    let broadcast = subnet.nth(subnet.size() - 1).filter(IpAddr::is_ipv4);
    used.extend(broadcast.into_iter().chain([subnet.network()]).filter(|address| !subnet.is_usable(*address)));

    let free = range.size() - used.iter().filter(|address| range.contains(**address)).count() as u128;
    Some(SubnetStatus { ips_in_use: used.len() as u64, dynamic_ips_available: free.try_into().unwrap_or(u64::MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_addresses_count_as_used() {
        let endpoints = [Endpoint { addresses: vec!["10.0.0.130/24".into()], ..Endpoint::default() }];
        for (subnet, range, gateway, ips_in_use, dynamic_ips_available) in [
            ("10.0.0.0/24", None, "10.0.0.1", 4, 252),
            ("10.0.0.0/24", Some("10.0.0.128/25".to_owned()), "10.0.0.1", 4, 126),
            ("fd00::/48", None, "fd00::1", 2, u64::MAX),
        ] {
            let pool = AddressRange { subnet: subnet.into(), range, gateway: gateway.into(), ..Default::default() };
            assert_eq!(subnet_status(&pool, &endpoints), Some(SubnetStatus { ips_in_use, dynamic_ips_available }));
        }
    }
}
