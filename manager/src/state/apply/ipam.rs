//! Validates the addresses that managers allocate: per-node address blocks and service VIPs. No address is allocated
//! twice.

use model::{Endpoint, IpSubnet, Network, NetworkId, NodeId, Service, Vip};

use super::{ApplyError, Draft, objects};
use crate::state::State;

/// Checks that the address blocks are inside the network and overlap neither each other, other nodes' blocks, nor
/// service VIPs.
pub(super) fn check_blocks(
    state: &State,
    network: &Network,
    node: NodeId,
    blocks: &[IpSubnet],
) -> Result<(), ApplyError> {
    if !state.nodes.contains_key(&node) {
        return Err(ApplyError::NotFound { kind: "node", name: node.to_string() });
    }

    let unavailable = |range: &IpSubnet, reason| ApplyError::AddressUnavailable {
        network: network.spec.name.clone(),
        range: *range,
        requester: format!("node {node}"),
        reason,
    };

    let others = network.leases.iter().filter(|(other, _)| **other != node).flat_map(|(_, blocks)| blocks);
    let others: Vec<&IpSubnet> = others.collect();
    let vips: Vec<&Vip> = vips_on(state, network.id).map(|(_, vip)| vip).collect();
    for (index, block) in blocks.iter().enumerate() {
        if !network.subnets.iter().any(|subnet| subnet.covers(block)) {
            return Err(unavailable(block, "it is outside the network's subnets"));
        }
        if others.iter().copied().chain(&blocks[..index]).any(|other| other.overlaps(block)) {
            return Err(unavailable(block, "it overlaps a block that is already allocated"));
        }
        if vips.iter().any(|vip| block.contains(vip.address)) {
            return Err(unavailable(block, "it contains a service VIP"));
        }
    }
    Ok(())
}

/// Checks that each VIP is inside its network and not in use by another service or a node.
pub(super) fn check_vips(state: &State, service: &Service, endpoint: &Endpoint) -> Result<(), ApplyError> {
    for (index, vip) in endpoint.vips.iter().enumerate() {
        let network = state.networks.get(&vip.network);
        let network = network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: vip.network.to_string() })?;
        let unavailable = |range, reason| ApplyError::AddressUnavailable {
            network: network.spec.name.clone(),
            range,
            requester: format!("service {}", service.spec.name),
            reason,
        };

        let subnet = network.subnets.iter().find(|subnet| subnet.contains(vip.address));
        let full = if vip.address.is_ipv4() { 32 } else { 128 };
        let range = IpSubnet::new(vip.address, full);
        let (Some(_), Some(range)) = (subnet, range) else {
            let name = format!("{} on network {}", vip.address, network.spec.name);
            return Err(ApplyError::NotFound { kind: "address", name });
        };
        let mut others = vips_on(state, network.id).filter(|(other, _)| other.id != service.id);
        let is_same = |other: &Vip| other.address == vip.address;
        if others.any(|(_, other)| vip.conflicts_with(other)) || endpoint.vips[..index].iter().any(is_same) {
            return Err(unavailable(range, "it is already a service VIP"));
        }
        if network.leases.values().flatten().any(|block| block.contains(vip.address)) {
            return Err(unavailable(range, "it is in a node's address block"));
        }

        // Reject the VIP as stale if a node has claimed the address since the allocator chose it.
        if let Some(claim) = network.claims.iter().find(|claim| claim.address == vip.address && claim.is_active()) {
            let id = network.id.to_string();
            let expected_version = claim.since.saturating_sub(1);
            return Err(ApplyError::Stale {
                kind: "network",
                id,
                expected_version,
                current_version: network.meta.version,
            });
        }
    }
    Ok(())
}

/// Releases all VIPs on a network whose subnets are being removed. The allocator assigns new ones.
pub(super) fn release_vips(draft: &mut Draft, network: NetworkId) {
    let holders: Vec<Service> = vips_on(&draft.state, network).map(|(service, _)| service.clone()).collect();
    for mut service in holders {
        service.endpoint.vips.retain(|vip| vip.network != network);
        objects::put_service(draft, service);
    }
}

fn vips_on(state: &State, network: NetworkId) -> impl Iterator<Item = (&Service, &Vip)> {
    let vips = state.services.values().flat_map(|service| service.endpoint.vips.iter().map(move |vip| (service, vip)));
    vips.filter(move |(_, vip)| vip.network == network)
}

#[cfg(test)]
mod tests {
    use model::{Endpoint, IpSubnet, NodeId, Vip};

    use crate::state::{ApplyError, Command};
    use crate::test_fixture::{NET, TestCluster, network, node, service, stack};

    /// Returns a cluster with `web` and `db` on a user-specified subnet, with all addresses allocated.
    fn world() -> TestCluster {
        let mut world = TestCluster::new(2);
        let networks = vec![network(NET, &["10.1.0.0/24"])];
        world.up(model::Stack { networks, ..stack([service("web"), service("db")]) }).unwrap();
        world.reconcile();
        world
    }

    fn lease(world: &mut TestCluster, node: NodeId, blocks: &[&str]) -> Result<(), ApplyError> {
        let network = world.state.network_named(NET).unwrap().clone();
        let blocks = blocks.iter().map(|block| block.parse().unwrap()).collect();
        world
            .try_apply([Command::SetLease {
                network: network.id,
                node,
                blocks,
                expected_version: network.meta.version,
            }])
            .map(drop)
    }

    fn set_vips(world: &mut TestCluster, key: &str, addresses: &[&str]) -> Result<(), ApplyError> {
        let network = world.state.network_named(NET).unwrap().id;
        let vips =
            addresses.iter().map(|address| Vip { network, address: address.parse().unwrap(), key: None }).collect();
        let service = world.service(key).clone();
        let endpoint = Endpoint { vips, ports: Vec::new() };
        world
            .try_apply([Command::SetEndpoint { service: service.id, endpoint, expected_version: service.meta.version }])
            .map(drop)
    }

    #[test]
    fn address_blocks_never_overlap() {
        let mut world = world();
        let first = node(1);
        let second = node(2);
        lease(&mut world, second, &["10.1.0.128/28"]).unwrap();
        lease(&mut world, first, &["10.1.0.64/26", "10.1.0.192/26"]).unwrap();

        let refused = |world: &mut TestCluster, blocks: &[&str]| lease(world, second, blocks).unwrap_err().to_string();
        assert!(refused(&mut world, &["10.2.0.0/26"]).ends_with(": it is outside the network's subnets"));
        assert!(refused(&mut world, &["10.1.0.0/16"]).ends_with(": it is outside the network's subnets"));
        assert!(refused(&mut world, &["10.1.0.224/27"]).ends_with(": it overlaps a block that is already allocated"));
        assert!(
            refused(&mut world, &["10.1.0.128/27", "10.1.0.128/26"])
                .ends_with(": it overlaps a block that is already allocated")
        );
        assert!(refused(&mut world, &["10.1.0.0/26"]).ends_with(": it contains a service VIP"));
        assert!(matches!(lease(&mut world, node(9), &[]), Err(ApplyError::NotFound { kind: "node", .. })));

        lease(&mut world, second, &["10.1.0.128/26"]).unwrap();
        lease(&mut world, first, &["10.1.0.192/26"]).unwrap();
    }

    #[test]
    fn vip_is_never_allocated_twice() {
        let mut world = world();
        set_vips(&mut world, "web", &["10.1.0.9"]).unwrap();
        let taken = set_vips(&mut world, "db", &["10.1.0.9"]).unwrap_err().to_string();
        assert_eq!(
            taken,
            "network shop_default: cannot allocate 10.1.0.9/32 to service shop-db: it is already a service VIP"
        );
        assert!(set_vips(&mut world, "db", &["10.1.0.8", "10.1.0.8"]).is_err());
        assert!(matches!(set_vips(&mut world, "db", &["10.2.0.1"]), Err(ApplyError::NotFound { kind: "address", .. })));

        let leased = world.state.network_named(NET).unwrap().leases[&node(1)][0].nth(3).unwrap().to_string();
        assert!(
            set_vips(&mut world, "db", &[&leased])
                .unwrap_err()
                .to_string()
                .ends_with(": it is in a node's address block")
        );
    }

    #[test]
    fn subnet_change_reallocates_all_addresses() {
        let mut world = world();
        let networks = vec![network(NET, &["10.7.0.0/24"])];
        world.up(model::Stack { networks, ..stack([service("web")]) }).unwrap();
        assert!(world.state.services.values().all(|service| service.endpoint.vips.is_empty()));
        world.converge();
        let subnet: IpSubnet = "10.7.0.0/24".parse().unwrap();
        for key in ["web", "db"] {
            assert!(world.service(key).endpoint.vips.iter().all(|vip| subnet.contains(vip.address)));
            assert_eq!((world.task(key).spec_version, world.service(key).endpoint.vips.len()), (2, 1));
        }
    }
}
