//! Validates the addresses that managers allocate: per-node address blocks and service VIPs. No address is allocated
//! twice.

use crate::model::{Endpoint, IpSubnet, Network, NetworkId, NodeId, Service, Vip};

use super::{ApplyError, Draft};

impl Draft<'_> {
    /// Checks that the address blocks are inside the network and overlap neither each other, other nodes' blocks, nor
    /// service VIPs.
    pub(super) fn check_blocks(&self, network: &Network, node: NodeId, blocks: &[IpSubnet]) -> Result<(), ApplyError> {
        if !self.state.nodes.contains_key(&node) {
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
        let vips: Vec<&Vip> = self.vips_on(network.id).map(|(_, vip)| vip).collect();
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
    pub(super) fn check_vips(&self, service: &Service, endpoint: &Endpoint) -> Result<(), ApplyError> {
        for (index, vip) in endpoint.vips.iter().enumerate() {
            let network = self.state.networks.get(&vip.network);
            let network =
                network.ok_or_else(|| ApplyError::NotFound { kind: "network", name: vip.network.to_string() })?;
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
            let mut others = self.vips_on(network.id).filter(|(other, _)| other.id != service.id);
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
    pub(super) fn release_vips(&mut self, network: NetworkId) {
        let holders: Vec<Service> = self.vips_on(network).map(|(service, _)| service.clone()).collect();
        for mut service in holders {
            service.endpoint.vips.retain(|vip| vip.network != network);
            self.put_service(service);
        }
    }

    fn vips_on(&self, network: NetworkId) -> impl Iterator<Item = (&Service, &Vip)> {
        let vips = self
            .state
            .services
            .values()
            .flat_map(|service| service.endpoint.vips.iter().map(move |vip| (service, vip)));
        vips.filter(move |(_, vip)| vip.network == network)
    }
}
