//! Converts networks to the output of `network inspect`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::network::{Endpoint, Network};
use api::types::{AddressRange, Backend, LocalNetwork, PortSpec, ServiceEndpoint};
use model::{IpSubnet, Timestamp};

use crate::types::{
    self, BackendInfo, ConfigReference, EndpointResource, Ipam, IpamConfig, IpamStatus, NetworkPeer, NetworkStatus,
    NetworkTaskInfo, OrderedMap, ServiceInfo, SubnetStatus,
};

/// Builds the output of `network inspect`, except for the services, which [`network_services`] provides. Returns `None`
/// if `network.network` is not set.
pub fn network(network: &Network) -> Option<types::Network> {
    let local = network.network.as_ref()?;
    let containers = network.endpoints.iter().map(|endpoint| (endpoint.container.clone(), endpoint_resource(endpoint)));
    Some(types::Network {
        name: local.name.clone(),
        id: local.id.clone(),
        created: Timestamp(local.created_at).to_rfc3339(),
        scope: network_scope(network).into(),
        driver: network.driver.clone(),
        enable_ipv4: has_ip_family(local, false),
        enable_ipv6: has_ip_family(local, true),
        ipam: Ipam {
            driver: "default".into(),
            config: local.pools.iter().map(ipam_config).collect(),
            options: local.ipam_options.clone(),
        },
        internal: local.internal,
        attachable: local.attachable,
        ingress: network.ingress,
        config_from: ConfigReference { network: local.config_from.clone().unwrap_or_default() },
        config_only: local.driver == model::LocalNetwork::CONFIG_DRIVER,
        containers: containers.collect(),
        options: local.options.clone(),
        labels: local.labels.clone(),
        peers: network.peers.iter().map(|(node, ip)| NetworkPeer { name: node.clone(), ip: ip.clone() }).collect(),
        services: None,
        status: None,
    })
}

/// Describes the services on a network, by name.
pub fn network_services(network: &Network) -> OrderedMap<ServiceInfo> {
    network.services.iter().map(|service| (service.name.clone(), service_info(service, network))).collect()
}

/// Returns whether the network has an IPv6 subnet (if `v6`) or an IPv4 subnet. As in Docker, `host` and `none` count as
/// IPv4 although they have no subnets.
pub fn has_ip_family(network: &LocalNetwork, v6: bool) -> bool {
    let has = |v6: bool| network.pools.iter().any(|pool| pool.subnet.contains(':') == v6);
    if v6 { has(true) } else { has(false) || !has(true) }
}

/// Returns `swarm` for the networks that the managers store, otherwise `local`.
pub fn network_scope(network: &Network) -> &'static str {
    if network.stack.is_some() { "swarm" } else { "local" }
}

fn service_info(endpoint: &ServiceEndpoint, network: &Network) -> ServiceInfo {
    let network_id = network.network.as_ref().map(|network| network.id.as_str()).unwrap_or_default();
    let on_network = endpoint.networks.iter().find(|on| on.network == network_id);
    let port = |port: &PortSpec| format!("Target: {}, Publish: {}", port.target, port.published.unwrap_or_default());
    let task = |backend: &Backend| {
        let attachment = backend.attachments.iter().find(|attachment| attachment.network == network_id);
        NetworkTaskInfo {
            name: backend.name.clone(),
            endpoint_id: backend.task.clone(),
            endpoint_ip: attachment.map(|attachment| attachment.addresses.join(",")).unwrap_or_default(),
            info: BackendInfo {
                host_ip: network.peers.get(&backend.node).cloned(),
                node: backend.node.clone(),
                serves: backend.is_serving.to_string(),
            },
        }
    };

    ServiceInfo {
        vip: on_network.map(|on| on.vips.join(",")).unwrap_or_default(),
        ports: endpoint.ports.iter().map(port).collect(),
        local_lb_index: 0,
        tasks: endpoint.backends.iter().map(task).collect(),
        version: endpoint.version,
    }
}

fn ipam_config(pool: &AddressRange) -> IpamConfig {
    IpamConfig {
        subnet: pool.subnet.clone(),
        gateway: if pool.has_implied_gateway { String::new() } else { pool.gateway.clone() },
        ip_range: pool.range.clone(),
        auxiliary_addresses: pool.auxiliary.clone(),
    }
}

fn endpoint_resource(endpoint: &Endpoint) -> EndpointResource {
    let address = |v6: bool| endpoint.addresses.iter().find(|address| address.contains(':') == v6);
    EndpointResource {
        name: endpoint.name.clone(),
        // A container has only one endpoint per network, so the container ID also serves as the endpoint ID.
        endpoint_id: endpoint.container.clone(),
        mac_address: endpoint.mac.clone(),
        ipv4_address: address(false).cloned().unwrap_or_default(),
        ipv6_address: address(true).cloned().unwrap_or_default(),
    }
}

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
