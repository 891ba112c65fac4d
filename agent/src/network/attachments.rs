//! IP address selection for a container's network attachments.

use std::net::IpAddr;
use std::sync::Arc;

use model::{Assignments, Attached, Attachment, AttachmentSpec, ContainerId, IpSubnet, Link, NetworkId, NodeId};
use net::plan::Family;

use super::Networks;
use super::claims::of_others;
use super::plan::{Active, On};
use super::served::Served;
use crate::containers::Record;
use crate::{Error, Result, addresses};

/// The addresses held by other containers, each with its network. The lists are unsorted, because a container that
/// keeps its address does not need them sorted.
#[derive(Debug, Default)]
pub struct Held {
    /// Addresses in use, which cannot be assigned to another container.
    pub used: Vec<(NetworkId, IpAddr)>,
    /// Addresses of stopped containers. They are reassigned only if requested explicitly or if no other address is
    /// free.
    pub kept: Vec<(NetworkId, IpAddr)>,
    /// Whether the requesting container is currently using its addresses, as opposed to only remembering them from an
    /// earlier run.
    pub has_own: bool,
}

impl Networks {
    /// Returns the standalone containers running on swarm networks, so that other nodes can discover them.
    pub fn attached(&self) -> Vec<Attached> {
        let state = self.state();
        let on = |(id, active): (&ContainerId, &Arc<Active>)| {
            let attached = |on: &On| Attached {
                network: on.network,
                names: [active.name.clone(), id.short()].into_iter().chain(on.aliases.iter().cloned()).collect(),
                addresses: on.addresses.clone(),
            };
            let shared = active.attachments.iter().filter(|on| state.assigned.networks.contains_key(&on.network));
            shared.map(attached).collect::<Vec<_>>()
        };
        state.active.iter().filter(|(_, active)| active.ready && active.task.is_none()).flat_map(on).collect()
    }

    /// Allocates addresses for a container, keeping its existing ones where possible. `held` lists the addresses of
    /// other containers.
    pub fn addresses(&self, record: &Record, held: &Held) -> Result<Vec<Attachment>> {
        // A one-off container is not a task, but it may still join its project's networks.
        let networks = self.resolve(&record.network, record.task.is_none() && !record.is_one_off())?;
        networks.iter().map(|(spec, network)| self.address(record, spec, network, held)).collect()
    }

    fn address(&self, record: &Record, spec: &AttachmentSpec, network: &Served, held: &Held) -> Result<Attachment> {
        let fail = |reason: String| Error::NoAddress { network: network.name.clone(), reason };
        if spec.mac_address.is_some() && matches!(network.link.link, Link::Ipvlan { .. }) {
            return Err(fail(
                "interfaces on an ipvlan network use the MAC address of their parent; do not specify a MAC address"
                    .into(),
            ));
        }
        let of_network = |all: &[(NetworkId, IpAddr)]| -> Vec<IpAddr> {
            all.iter().filter(|(on, _)| *on == network.id).map(|(_, address)| *address).collect()
        };
        let (mut used, resting) = (of_network(&held.used), of_network(&held.kept));
        used.extend(network.reserved.iter().copied());
        let (node, assigned) = (self.node(), self.assigned());
        let services = assigned.endpoints.values().flat_map(|endpoint| &endpoint.networks);
        used.extend(services.filter(|on| on.network == network.id).flat_map(|on| on.vips.iter().copied()));
        let kept = record.attachments.iter().find(|attachment| attachment.network == network.id);
        let kept = kept.map(|attachment| attachment.addresses.as_slice()).unwrap_or_default();
        // Ignore claims on an address that this container is already using: this node rejects those claims.
        let claims =
            || of_others(&assigned, node, network.id).filter(|it| !(held.has_own && kept.contains(&it.address)));
        used.extend(claims().map(|claim| claim.address));
        let mut chosen = spec.ipv4_address.into_iter().chain(spec.ipv6_address);
        let claimed = |address| claims().find(|it| it.address == address).map(|it| taken(&it.container, address));
        let reason = |address| held_elsewhere(&assigned, node, network, address).or_else(|| claimed(address));
        if let Some(reason) = chosen.find_map(reason) {
            return Err(fail(reason));
        }
        let mut addresses = Vec::new();
        for family in Family::ALL {
            let fixed = match family {
                Family::V4 => spec.ipv4_address,
                Family::V6 => spec.ipv6_address,
            };
            match (network.side(family), fixed) {
                (Some((subnet, blocks)), fixed) => {
                    let kept = kept.iter().copied().find(|address| Family::of(*address) == family);
                    // Every node has the same `bridge` subnet, and a published port can only balance across distinct
                    // addresses, so derive the address from the task ID.
                    let task = record.task.filter(|_| network.id == self.bridge.id);
                    let kept = kept.or_else(|| subnet.nth(task?.task.bits() % subnet.size()));
                    let mut used = used.clone();
                    used.extend(network.fixed.iter().filter(|_| fixed.is_none()));
                    let chosen = choose(subnet, &blocks, (&used, &resting), fixed, kept);
                    addresses.push(chosen.map_err(|error| fail(error.to_string()))?);
                }
                (None, Some(address)) => {
                    return Err(fail(format!(
                        "the network has no subnet in the address family of static address {address}"
                    )));
                }
                (None, None) => {}
            }
        }
        if addresses.is_empty() {
            return Err(fail("the network has no subnet".into()));
        }
        Ok(Attachment { network: network.id, addresses })
    }
}

/// Returns an error message if a container on another node already uses the static `address`.
pub fn held_elsewhere(assigned: &Assignments, node: NodeId, network: &Served, address: IpAddr) -> Option<String> {
    let has_it = |on: NetworkId, addresses: &[IpAddr]| on == network.id && addresses.contains(&address);
    let tasks = assigned.endpoints.values().flat_map(|service| &service.backends).filter(|task| task.node != node);
    let mut tasks = tasks.filter(|task| task.attachments.iter().any(|on| has_it(on.network, &on.addresses)));
    let mut others = assigned.neighbours.values().flatten().filter(|on| has_it(on.network, &on.addresses));
    let holder = tasks.next().map(|task| &task.name).or_else(|| others.next()?.names.first());
    // Only routed networks span nodes. On other networks each node has an independent address space.
    let holder = holder.filter(|_| network.link.link == Link::Routed)?;
    Some(taken(holder, address))
}

fn taken(holder: &str, address: IpAddr) -> String {
    format!(
        "address {address} is in use by container {holder} on another node: choose a different address, or recreate that container"
    )
}

/// Chooses an address in `subnet`: `fixed` if given, else `kept` (the previous address) if it is still available, else
/// a free one. Addresses of stopped containers are used as a last resort.
fn choose(
    subnet: IpSubnet,
    blocks: &[IpSubnet],
    (used, resting): (&[IpAddr], &[IpAddr]),
    fixed: Option<IpAddr>,
    kept: Option<IpAddr>,
) -> std::result::Result<IpAddr, addresses::NoAddress> {
    let wanted = fixed.or(kept.filter(|address| !used.contains(address)));
    let beside =
        |others: &[IpAddr], wanted| addresses::choose(&[subnet], blocks, &others.iter().copied().collect(), wanted);
    let chosen = wanted.map(|address| beside(used.contains(&address).then_some(address).as_slice(), wanted));
    // If the previous address is no longer valid, for example because the subnet changed, fall back to a free one. A
    // static address has no fallback.
    if let Some(chosen) = chosen.filter(|chosen| chosen.is_ok() || fixed.is_some()) {
        return chosen;
    }
    beside(&[used, resting].concat(), None).or_else(|_| beside(used, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_rests_keeps_an_address_until_it_is_wanted() {
        let subnet: IpSubnet = "10.0.0.0/29".parse().unwrap();
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        let used = [address(1)];
        let chosen = |resting: std::ops::Range<u8>, fixed: Option<u8>, kept: Option<u8>| {
            let resting: Vec<IpAddr> = resting.map(address).collect();
            choose(subnet, &[subnet], (&used, &resting), fixed.map(address), kept.map(address)).ok()
        };
        assert_eq!(chosen(2..6, None, None), Some(address(6)));
        assert_eq!(chosen(2..7, None, None), Some(address(2)), "no other address is free");
        assert_eq!(chosen(2..6, Some(3), None), Some(address(3)));
        assert_eq!(chosen(2..6, None, Some(3)), Some(address(3)), "keeps its previous address");
        assert_eq!(chosen(2..6, None, Some(1)), Some(address(6)), "a running container has its previous address");
        assert_eq!(chosen(2..6, Some(1), None), None);
    }
}
