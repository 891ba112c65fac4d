//! A uniform view of local and swarm networks as containers on this node use them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{DriverOptions, IpSubnet, LocalNetwork, NetworkAssignment, NetworkId};
use net::plan::{Family, NetworkPlan, SubnetPlan};

use super::ip_allocator;

/// A local or swarm network that containers on this node can join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedNetwork {
    pub id: NetworkId,
    pub name: String,
    pub subnets: Vec<IpSubnet>,
    /// The address blocks from which this node allocates.
    pub blocks: Vec<IpSubnet>,
    /// The node's gateway address in each subnet.
    pub gateways: Vec<IpAddr>,
    /// The addresses that replace a gateway in the containers' default routes. Only a local bridge can have them.
    pub routers: Vec<IpAddr>,
    /// Addresses that are never allocated.
    pub reserved: BTreeSet<IpAddr>,
    /// Static addresses claimed by services or nodes, which are allocated only to their owners.
    pub fixed: Vec<IpAddr>,
    /// Whether the network has no external access.
    pub internal: bool,
    /// Whether standalone containers may join.
    pub attachable: bool,
    /// The driver and its options.
    pub link: DriverOptions,
}

impl From<&NetworkAssignment> for ResolvedNetwork {
    fn from(network: &NetworkAssignment) -> Self {
        let NetworkAssignment {
            id,
            name,
            subnets,
            blocks,
            internal,
            attachable,
            fixed,
            driver,
            options,
            gateways: given,
            reserved,
            remote_prefixes: _,
            claims: _,
            config_from: _,
        } = network.clone();

        // The options were validated at creation, but a newer release may have written some that this one rejects.
        let link = DriverOptions::parse(&driver, &options);
        let link = link.or_else(|_| DriverOptions::parse(&driver, &BTreeMap::new())).unwrap_or_default();

        let mut reserved: BTreeSet<IpAddr> = reserved.into_iter().collect();
        let gateway = |subnet: &IpSubnet| {
            let given = given.iter().copied().find(|gateway| subnet.contains(*gateway));
            // All nodes on a LAN have the same router.
            let router = subnet.nth(1).filter(|_| link.link.parent().is_some());
            given.or(router).or_else(|| ip_allocator::gateway(*subnet, &blocks, &reserved))
        };
        let gateways: Vec<_> = subnets.iter().filter_map(gateway).collect();
        reserved.extend(gateways.iter().copied());

        Self { id, name, subnets, blocks, gateways, routers: Vec::new(), reserved, fixed, internal, attachable, link }
    }
}

impl From<&LocalNetwork> for ResolvedNetwork {
    fn from(network: &LocalNetwork) -> Self {
        let LocalNetwork { id, name, driver, options, internal, pools, .. } = network;
        let taken =
            |pool: &model::AddressRange| pool.auxiliary.values().copied().chain([pool.gateway]).collect::<Vec<_>>();
        Self {
            id: *id,
            name: name.clone(),
            subnets: pools.iter().map(|pool| pool.subnet).collect(),
            blocks: pools.iter().map(|pool| pool.range.unwrap_or(pool.subnet)).collect(),
            gateways: pools.iter().map(|pool| pool.gateway).collect(),
            routers: pools.iter().filter(|_| driver.is_empty()).filter_map(model::AddressRange::router).collect(),
            reserved: pools.iter().flat_map(taken).collect(),
            fixed: Vec::new(),
            internal: *internal,
            attachable: true,
            link: DriverOptions::parse_local(driver, options)
                .or_else(|_| DriverOptions::parse_local(driver, &BTreeMap::new()))
                .unwrap_or_default(),
        }
    }
}

impl ResolvedNetwork {
    /// Returns the network's subnets of `family` and the node's address blocks in them.
    pub fn subnets_and_blocks(&self, family: Family) -> (Vec<IpSubnet>, Vec<IpSubnet>) {
        let of_family = |all: &[IpSubnet]| all.iter().filter(|subnet| family.matches(subnet)).copied().collect();
        (of_family(&self.subnets), of_family(&self.blocks))
    }

    /// Converts the network to its plan. Returns `None` if it has no subnet, or no address block for this node.
    pub fn plan(&self) -> Option<NetworkPlan> {
        let subnet_plan = |subnet: &IpSubnet| {
            let gateway = *self.gateways.iter().find(|gateway| subnet.contains(**gateway))?;
            let mode = if subnet.is_ipv4() { self.link.gateway_mode_v4 } else { self.link.gateway_mode_v6 };
            let is_inhibited = subnet.is_ipv4() && self.link.inhibit_ipv4;
            let router = self.routers.iter().copied().find(|router| subnet.contains(*router));
            Some(SubnetPlan { subnet: *subnet, gateway, router, mode, is_inhibited })
        };

        let subnets: Vec<_> = self.subnets.iter().filter_map(subnet_plan).collect();
        (!subnets.is_empty()).then(|| NetworkPlan {
            id: self.id,
            name: self.name.clone(),
            subnets,
            internal: self.internal,
            mtu: self.link.mtu,
            link: self.link.link.clone(),
            isolate_containers: self.link.disable_icc,
            disable_masquerade: self.link.disable_masquerade,
        })
    }
}
