//! Records and validates the addresses that managers allocate: subnets, per-node address blocks and service VIPs. No
//! address is allocated twice.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use model::{Endpoint, IpSubnet, Network, NetworkId, NetworkSpec, Node, NodeId, Service, ServiceId, ServiceSpec, Vip};

use crate::services::commands::service_writes::{self, put_service};
use crate::state::{ApplyError, Draft, State, check_version};

/// Longest allowed IPv4 subnet prefix. A /29 has 8 addresses: two are reserved, one is for the node, and some are for
/// service VIPs.
const PREFIX_MAX: u8 = 29;

/// Longest allowed IPv6 subnet prefix.
const PREFIX_MAX_V6: u8 = 120;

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
    let held = network.leases.get(&node).map_or(&[][..], Vec::as_slice);
    for (index, block) in blocks.iter().enumerate() {
        if !network.subnets.iter().any(|subnet| subnet.covers(block)) {
            return Err(unavailable(block, "it is outside the network's subnets"));
        }

        let overlaps = |other: &IpSubnet| other.overlaps(block);
        if blocks[..index].iter().any(overlaps) || !held.contains(block) && others.clone().any(overlaps) {
            return Err(unavailable(block, "it overlaps a block that is already allocated"));
        }
        if state.has_vip_in(network.id, *block) {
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

        let holders = state.vips_from(network.id, vip.address).take_while(|(address, _)| *address == vip.address);
        let others = holders.filter(|(_, id)| *id != service.id).filter_map(|(_, id)| state.services.get(&id));
        let mut others = others.flat_map(|other| &other.endpoint.vips).filter(|other| other.network == network.id);
        let is_same = |other: &Vip| other.address == vip.address;
        if others.any(|other| vip.conflicts_with(other)) || endpoint.vips[..index].iter().any(is_same) {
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
    let ids = BTreeSet::from_iter(draft.state.vips_from(network, Ipv4Addr::UNSPECIFIED.into()).map(|(_, id)| id));
    let holders = Vec::from_iter(ids.iter().filter_map(|id| draft.state.services.get(id)).cloned());
    for mut service in holders {
        service.endpoint.vips.retain(|vip| vip.network != network);
        service_writes::put_service(draft, service);
    }
}

pub(crate) fn set_subnets(
    draft: &mut Draft,
    id: NetworkId,
    subnets: &[IpSubnet],
    expected_version: u64,
) -> Result<(), ApplyError> {
    let network = draft.network_at_version(id, expected_version)?;
    check_subnets(&draft.state, &network.spec.name, subnets)?;
    if network.subnets != subnets {
        release_vips(draft, id);
        draft.put_network(Network {
            subnets: subnets.to_vec(),
            leases: Default::default(),
            claims: Vec::new(),
            ..network
        });
    }
    Ok(())
}

/// Checks that the subnets are large enough and overlap neither each other nor any other network in the cluster.
pub(super) fn check_subnets(state: &State, name: &str, subnets: &[IpSubnet]) -> Result<(), ApplyError> {
    let is_small = |subnet: &&IpSubnet| subnet.prefix() > if subnet.is_ipv4() { PREFIX_MAX } else { PREFIX_MAX_V6 };
    if let Some(subnet) = subnets.iter().find(is_small) {
        return Err(ApplyError::SubnetTooSmall { network: name.to_owned(), subnet: *subnet });
    }

    for (index, subnet) in subnets.iter().enumerate() {
        if let Some(other) = subnets[..index].iter().find(|other| other.overlaps(subnet)) {
            let network = name.to_owned();
            let other_subnet = *other;
            return Err(ApplyError::SubnetOverlap { other: network.clone(), network, subnet: *subnet, other_subnet });
        }
    }

    for other in state.networks.values().filter(|other| other.spec.name != name) {
        let overlap = |subnet: &IpSubnet| other.subnets.iter().find(|taken| taken.overlaps(subnet)).copied();
        if let Some((subnet, other_subnet)) = subnets.iter().find_map(|subnet| Some((*subnet, overlap(subnet)?))) {
            let network = name.to_owned();
            let other = other.spec.name.clone();
            return Err(ApplyError::SubnetOverlap { network, subnet, other, other_subnet });
        }
    }
    Ok(())
}

/// Checks that user-specified subnets do not overlap the local subnets of nodes that may run the network's
/// services. If a node gets an overlapping subnet later, the scheduler skips that node.
pub(crate) fn check_host_subnets(
    state: &State,
    network: &NetworkSpec,
    services: &[ServiceSpec],
) -> Result<(), ApplyError> {
    let known = state.network_named(&network.name);
    // A macvlan or ipvlan network is expected to share its parent interface's subnet.
    if known.is_some_and(|known| known.spec.subnets == network.subnets) || network.bypasses_host() {
        return Ok(());
    }

    let is_on =
        |spec: &&ServiceSpec| spec.network.attachments().iter().any(|on| on.network == network.name && !on.local);
    let on: Vec<&ServiceSpec> = services.iter().filter(is_on).collect();
    let may_run = |node: &Node, spec: &ServiceSpec| {
        spec.placement.node.is_none_or(|pinned| pinned == node.id) && spec.placement.unmet(node).is_none()
    };
    check_node_overlap(state, network, |node| on.iter().any(|spec| may_run(node, spec)))
}

/// Rejects subnets that overlap a local subnet of any node selected by `filter`.
pub(super) fn check_node_overlap(
    state: &State,
    network: &NetworkSpec,
    filter: impl Fn(&Node) -> bool,
) -> Result<(), ApplyError> {
    for node in state.nodes.values().filter(|node| !state.has_left(node)) {
        let found = node.description.overlap(&network.subnets);
        if let Some((subnet, other, holder)) = found.filter(|_| filter(node)) {
            let network = network.name.clone();
            let node = node.name();
            let holder = holder.to_owned();
            return Err(ApplyError::NodeSubnetOverlap { network, subnet, node, other, holder });
        }
    }
    Ok(())
}

pub(crate) fn set_lease(
    draft: &mut Draft,
    id: NetworkId,
    node: NodeId,
    blocks: &[IpSubnet],
    expected_version: u64,
) -> Result<(), ApplyError> {
    let not_found = || ApplyError::NotFound { kind: "network", name: id.to_string() };
    let network = draft.state.networks.get(&id).ok_or_else(not_found)?;
    check_version("network", id, network.meta, expected_version, draft.version)?;
    check_blocks(&draft.state, network, node, blocks)?;
    let is_needed = blocks.is_empty()
        && match network.spec.bypasses_host() && network.spec.config_from.is_none() {
            // Any node gives up its last LAN address if another needs it.
            true => draft.state.has_task_on(network, node),
            false => draft.state.may_hold_lease(network, node),
        };
    // A retry may have put a task on the node since the allocator decided, which leaves the network unchanged.
    if is_needed && network.spec.config_from.is_none() {
        let current_version = draft.state.version;
        return Err(ApplyError::Stale { kind: "network", id: id.to_string(), expected_version, current_version });
    }

    // Take the network instead of copying it, because one entry can set hundreds of its leases.
    let mut network = Arc::unwrap_or_clone(draft.state.networks.remove(&id).ok_or_else(not_found)?);
    if blocks.is_empty() && !is_needed {
        network.leases.remove(&node);
        // A granted claim is a route to the node, so it must be removed with the node's address blocks.
        network.claims.retain(|claim| claim.node != node);
    } else {
        network.leases.insert(node, blocks.to_vec());
    }
    draft.put_network(network);
    Ok(())
}

pub(crate) fn set_endpoint(
    draft: &mut Draft,
    id: ServiceId,
    endpoint: &Endpoint,
    expected_version: u64,
) -> Result<(), ApplyError> {
    let service = draft.service_at_version(id, expected_version)?;
    check_vips(&draft.state, &service, endpoint)?;
    put_service(draft, Service { endpoint: endpoint.clone(), ..service });
    Ok(())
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
