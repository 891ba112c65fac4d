//! Validates and imports networks.

use std::net::IpAddr;

use model::{IpSubnet, Network, NetworkSpec, NodeId};

use super::{already_exists, invalid};
use crate::state::apply::networks::{RESERVED, check_network_spec};
use crate::state::apply::objects::has_left;
use crate::state::apply::{ApplyError, Draft};

/// Minimum prefix length of an imported subnet that overlaps an address pool. If the pool hands out larger subnets, the
/// pool's prefix length applies instead.
const POOL_PREFIX_MIN: u8 = 16;

impl Draft<'_> {
    /// Imports a network. Returns whether its automatically allocated subnets were dropped because of a conflict.
    pub(super) fn import_network(&mut self, node: NodeId, network: &Network) -> Result<bool, ApplyError> {
        let spec = &network.spec;
        self.check_imported_network(spec)?;
        if self.state.network_named(&spec.name).or(self.state.networks.get(&network.id)).is_some() {
            return already_exists("network", &spec.name);
        }
        if let Some(subnet) = spec.subnets.iter().find(|subnet| !network.subnets.contains(subnet)) {
            return invalid(
                "network",
                &spec.name,
                format!("declared subnet {subnet} is missing from the network's allocated subnets"),
            );
        }
        // The node's own manager allocated the other subnets, so they need the same checks as the declared ones.
        let allocated = NetworkSpec { subnets: network.subnets.clone(), ..spec.clone() };
        self.check_imported_network(&allocated)?;
        self.check_free(spec)?;
        let renumbered = self.check_free(&allocated).is_err();
        let mut own = Network {
            id: network.id,
            meta: self.imported_meta(network.meta),
            spec: spec.clone(),
            subnets: if renumbered { spec.subnets.clone() } else { allocated.subnets },
            leases: Default::default(),
            claims: Vec::new(),
        };
        // The address blocks are recorded under the ID that the node had before it joined.
        let blocks: Vec<IpSubnet> = network.leases.values().flatten().copied().collect();
        if !renumbered && !blocks.is_empty() {
            self.check_blocks(&own, node, &blocks)?;
            own.leases.insert(node, blocks);
        }
        self.put_network(own);
        Ok(renumbered)
    }

    /// Validates an imported network like a deployed one. Also rejects settings that affect other nodes in ways that
    /// the approving operator could not see.
    pub(super) fn check_imported_network(&self, spec: &NetworkSpec) -> Result<(), ApplyError> {
        check_network_spec(spec)?;
        let refuse = |reason: String| invalid("network", &spec.name, reason);
        if spec.stack.is_none() || RESERVED.contains(&spec.name.as_str()) {
            return refuse("only a project's own networks can be imported".into());
        }
        if spec.attachable && spec.is_shared_link() {
            let reason =
                "an attachable macvlan, ipvlan or l2 network creates devices on every node; remove `attachable`";
            return refuse(reason.into());
        }
        let pools = self.state.cluster.iter().flat_map(|cluster| &cluster.address_pools);
        for pool in pools.filter(|pool| pool.base.is_ipv4()) {
            let limit = POOL_PREFIX_MIN.min(pool.prefix);
            if let Some(subnet) = spec.subnets.iter().find(|it| it.overlaps(&pool.base) && it.prefix() < limit) {
                return refuse(format!(
                    "subnet {subnet} takes too much of the cluster's address pool; use a /{limit} or smaller subnet"
                ));
            }
        }
        let is_larger = |range: &&IpSubnet| {
            spec.subnets.iter().any(|subnet| subnet.overlaps(range) && range.prefix() < subnet.prefix())
        };
        match spec.ipam.ranges.iter().find(is_larger) {
            Some(range) => refuse(format!("IP range {range} is larger than its subnet")),
            None => Ok(()),
        }
    }

    /// Rejects subnets that overlap other networks or addresses that nodes need to reach.
    fn check_free(&self, spec: &NetworkSpec) -> Result<(), ApplyError> {
        self.check_subnets(&spec.name, &spec.subnets)?;
        // A macvlan or ipvlan network is part of its parent's subnet, and no node routes it.
        if spec.bypasses_host() {
            return Ok(());
        }
        // Every node routes an attachable network.
        self.check_node_overlap(spec, |_| spec.attachable)?;
        for node in self.state.nodes.values().filter(|node| !has_left(node)) {
            let Ok(address) = node.address.parse::<IpAddr>() else { continue };
            let subnet = spec.subnets.iter().find(|subnet| subnet.contains(address));
            let host = IpSubnet::new(address, if address.is_ipv4() { 32 } else { 128 });
            if let Some((&subnet, other)) = subnet.zip(host) {
                let (network, node, holder) = (spec.name.clone(), node.name(), "its address".to_owned());
                return Err(ApplyError::NodeSubnetOverlap { network, subnet, node, other, holder });
            }
        }
        Ok(())
    }
}
