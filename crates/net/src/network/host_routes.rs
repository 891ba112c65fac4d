//! Detects conflicts between this node's networks and the subnets that the host already uses.

use model::{IpSubnet, NetworkId};

use super::Network;
use crate::plan::{Family, NetworkPlan, SubnetPlan};
use crate::{Error, netlink};

/// A network whose subnet overlaps a subnet that the host already uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlap {
    pub network: NetworkId,
    /// The name of the network.
    pub name: String,
    /// The subnet of the network.
    pub subnet: IpSubnet,
    /// The host's subnet that overlaps `subnet`.
    pub host_subnet: IpSubnet,
    /// The interface of the host subnet.
    pub device: String,
}

/// Subnets that the host uses, each with the name of its interface.
pub type HostSubnets = Vec<(IpSubnet, String)>;

impl Network {
    /// Checks the `networks` that are not yet set up on this host, and returns those whose subnet overlaps one that the
    /// host already uses. Existing networks are skipped, because their containers are running.
    ///
    /// # Errors
    /// Fails if the kernel state cannot be read.
    pub fn new_overlaps(&self, networks: &[NetworkPlan]) -> Result<Vec<Overlap>, Error> {
        let new = self.pending_networks(networks)?;
        if new.is_empty() {
            return Ok(Vec::new());
        }
        Ok(overlaps(new.into_iter(), &netlink::host_subnets(&self.node_key)?))
    }

    /// Returns the `networks` that need IPv6 and are not yet set up, if IPv6 is disabled on this host. Networks set up
    /// before IPv6 was disabled are skipped.
    ///
    /// # Errors
    /// Fails if the kernel state cannot be read.
    pub fn unsupported_ipv6_networks<'a>(&self, networks: &'a [NetworkPlan]) -> Result<Vec<&'a NetworkPlan>, Error> {
        if netlink::has_ipv6() {
            return Ok(Vec::new());
        }
        let new = self.pending_networks(networks)?.into_iter();
        Ok(new.filter(|network| network.subnet(Family::V6).is_some()).collect())
    }

    /// Returns the `networks` whose custom bridge name belongs to another interface, each with the error. They must be
    /// left out of the plan, or their rules would apply to that interface.
    ///
    /// # Errors
    /// Fails if the kernel state cannot be read.
    pub fn bridge_name_conflicts<'a>(
        &self,
        networks: &'a [NetworkPlan],
    ) -> Result<Vec<(&'a NetworkPlan, Error)>, Error> {
        let mut conflicts = Vec::new();
        for (network, name) in networks.iter().filter_map(|network| Some((network, network.custom_bridge_name()?))) {
            if self.netns.run(|| netlink::is_foreign_device(&self.node_key, name))? {
                conflicts.push((network, Error::BridgeNameInUse { name: name.into() }));
            }
        }
        Ok(conflicts)
    }

    /// Returns the `networks` that are not yet set up on this host.
    fn pending_networks<'a>(&self, networks: &'a [NetworkPlan]) -> Result<Vec<&'a NetworkPlan>, Error> {
        let mut slot = self.observed.lock();
        let observed = match slot.take() {
            Some(observed) => observed,
            None => self.netns.run(|| netlink::observe(&self.node_key))?,
        };
        let exists = |side: &SubnetPlan| {
            observed.subnets.contains_key(&side.subnet) || observed.address_devices.contains_key(&side.gateway)
        };
        let is_used = |network: &NetworkPlan| self.attached.lock().values().any(|(on, _)| on.network == network.id);
        let new = host_routed(networks).filter(|network| !network.subnets.iter().any(exists) && !is_used(network));
        let new = new.collect();
        *slot = Some(observed);
        Ok(new)
    }

    /// Compares the existing `networks` with the subnets that the host uses. Returns the overlaps, and the host's
    /// subnets with the networks' address ranges removed.
    ///
    /// # Errors
    /// Fails if the kernel state cannot be read.
    pub fn host_overlaps(&self, networks: &[NetworkPlan]) -> Result<(Vec<Overlap>, HostSubnets), Error> {
        let foreign = netlink::host_subnets(&self.node_key)?;
        let overlaps = overlaps(host_routed(networks), &foreign);
        let sides = host_routed(networks).flat_map(|network| &network.subnets);
        let ours: Vec<IpSubnet> = sides.map(|side| side.subnet).collect();
        let rest = |(subnet, device): (IpSubnet, String)| {
            subtract(subnet, &ours).into_iter().map(move |part| (part, device.clone()))
        };
        Ok((overlaps, foreign.into_iter().flat_map(rest).collect()))
    }
}

/// Returns the parts of `subnet` that lie outside all of `others`, as the largest possible subnets.
fn subtract(subnet: IpSubnet, others: &[IpSubnet]) -> Vec<IpSubnet> {
    let mut overlapping = others.iter().filter(|other| other.overlaps(&subnet)).peekable();
    if overlapping.peek().is_none() {
        return vec![subnet];
    }
    if overlapping.any(|other| other.prefix() <= subnet.prefix()) {
        return Vec::new();
    }
    let halves = [0, 1].into_iter().filter_map(|half| subnet.block(subnet.prefix() + 1, half));
    halves.flat_map(|half| subtract(half, others)).collect()
}

/// Returns the networks that the host routes. Macvlan and ipvlan networks share the subnet of their parent interface,
/// so they cannot conflict with it.
fn host_routed(networks: &[NetworkPlan]) -> impl Iterator<Item = &NetworkPlan> {
    networks.iter().filter(|network| network.is_host_routed())
}

fn overlaps<'a>(networks: impl Iterator<Item = &'a NetworkPlan>, foreign: &[(IpSubnet, String)]) -> Vec<Overlap> {
    let overlap = |network: &NetworkPlan| {
        network.subnets.iter().find_map(|side| {
            let (other, device) = foreign.iter().find(|(other, _)| other.overlaps(&side.subnet))?;
            Some(Overlap {
                network: network.id,
                name: network.name.clone(),
                subnet: side.subnet,
                host_subnet: *other,
                device: device.clone(),
            })
        })
    };
    networks.filter_map(overlap).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtracting_subnets_returns_the_fewest_remaining_subnets() {
        let subnets = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpSubnet>>();
        let left = |text: &str| subtract(text.parse().unwrap(), &subnets(&["10.128.32.0/20", "10.3.0.0/16"]));
        assert_eq!(left("10.4.0.0/16"), subnets(&["10.4.0.0/16"]));
        assert_eq!(left("10.3.7.0/24"), []);
        assert_eq!(
            left("10.128.0.0/16"),
            subnets(&["10.128.0.0/19", "10.128.48.0/20", "10.128.64.0/18", "10.128.128.0/17"])
        );
    }
}
