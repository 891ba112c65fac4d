//! IP address selection for a container's network attachments.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use model::{
    Assignments, Attachment, AttachmentSpec, ContainerId, DnsConfig, IpSubnet, NetworkDriver, NetworkId, NodeId,
    StandaloneEndpoint,
};
use net::plan::Family;

use super::claims::remote_claims;
use super::config_only::configure;
use super::inputs::{Sandbox, SandboxAttachment};
use super::ip_allocator::{self, AllocationError};
use super::resolved::ResolvedNetwork;
use super::{BRIDGE, NetworkController};
use crate::record::ContainerRecord;
use crate::{Error, Result};

/// The IP addresses held by other containers, each with its network. The lists are unsorted, which saves work in the
/// common case that a container keeps its address.
#[derive(Debug, Default)]
pub struct HeldAddresses {
    /// Addresses in use, which cannot be assigned to another container.
    pub used: Vec<(NetworkId, IpAddr)>,
    /// Addresses of stopped containers. On a swarm network, they are reassigned only if requested explicitly or if no
    /// other address is free.
    pub stopped: Vec<(NetworkId, IpAddr)>,
    /// Static addresses that containers request, each with the name of its network. On a local network, they are
    /// assigned to another container only if no other address is free.
    pub requested: Vec<(String, IpAddr)>,
    /// Whether the requesting container is currently using its addresses, as opposed to only remembering them from an
    /// earlier run.
    pub is_using_own: bool,
    /// Whether the requesting container is about to start.
    pub is_starting: bool,
}

impl HeldAddresses {
    /// Returns the addresses of a swarm network that are in use, and those to assign last.
    fn on_swarm(&self, network: &ResolvedNetwork) -> (Vec<IpAddr>, Vec<IpAddr>) {
        (addresses_on(&self.used, &network.id), addresses_on(&self.stopped, &network.id))
    }

    /// Returns the addresses of a local network that are in use, and those to assign last. As in Docker, containers
    /// compete for addresses only while they run, so any other container gets a placeholder.
    fn on_local(&self, network: &ResolvedNetwork) -> (Vec<IpAddr>, Vec<IpAddr>) {
        if !self.is_starting && !self.is_using_own {
            return Default::default();
        }
        (addresses_on(&self.used, &network.id), addresses_on(&self.requested, &network.name))
    }
}

fn addresses_on<N: PartialEq>(all: &[(N, IpAddr)], network: &N) -> Vec<IpAddr> {
    all.iter().filter(|(on, _)| on == network).map(|(_, address)| *address).collect()
}

/// Returns whether a local network ignores static IPv6 addresses. Compose files often keep an IPv6 subnet and static
/// addresses while `enable_ipv6` is false, which Docker accepts.
fn ignores_ipv6(network: &ResolvedNetwork) -> bool {
    network.name != BRIDGE && network.subnets.iter().all(IpSubnet::is_ipv4)
}

impl NetworkController {
    /// Returns a warning if the attachment has a static IPv6 address that its network ignores.
    pub fn ignored_address_warning(&self, spec: &AttachmentSpec) -> Option<String> {
        let address = spec.ipv6_address?;
        let name = &spec.network;
        let network = self.get_by_name(name, true)?;
        ignores_ipv6(&network).then(|| format!("address {address} has no effect: IPv6 is disabled on network {name}"))
    }

    /// Returns whether the container is on a network that has DNS names, which is any except the default bridge.
    pub fn needs_embedded_dns(&self, record: &ContainerRecord) -> bool {
        record.attachments.iter().any(|attachment| attachment.network != self.bridge.id)
    }

    /// Returns the container's DNS settings, including the daemon's defaults.
    pub fn dns_config(&self, record: &ContainerRecord) -> DnsConfig {
        record.spec.dns_config(&self.config.dns)
    }

    /// Returns the addresses that `host-gateway` stands for. As in Docker, the default is the gateway of the default
    /// bridge, so a server on the host needs to listen on only one address for the containers of all networks.
    pub fn host_gateways(&self) -> Vec<IpAddr> {
        match self.config.host_gateways.as_slice() {
            [] => self.bridge.gateways.iter().copied().take(1).collect(),
            configured => configured.to_vec(),
        }
    }

    /// Returns the standalone containers running on swarm networks, so that other nodes can discover them.
    pub fn standalone_endpoints(&self) -> Vec<StandaloneEndpoint> {
        let state = self.state.lock();
        let on = |(id, active): (&ContainerId, &Arc<Sandbox>)| {
            let attached = |on: &SandboxAttachment| StandaloneEndpoint {
                network: on.network,
                names: [&active.name, &id.short()].into_iter().chain(active.own_names(on)).cloned().collect(),
                addresses: on.addresses.clone(),
            };
            let shared = active.attachments.iter().filter(|on| state.assigned.networks.contains_key(&on.network));
            shared.map(attached).collect::<Vec<_>>()
        };
        state.sandboxes.iter().filter(|(_, active)| active.ready && !active.is_balanced).flat_map(on).collect()
    }

    /// Returns whether all networks of a container exist, but one of its addresses is no longer valid, or stands in for
    /// a static one. The managers replace a swarm task instead.
    pub fn is_stranded(&self, record: &ContainerRecord) -> bool {
        let assigned = self.assignments();
        let specs = record.network.attachments();
        let is_static =
            |at: IpAddr| specs.iter().any(|spec| [spec.ipv4_address, spec.ipv6_address].contains(&Some(at)));
        let is_valid = |on: &Attachment| match assigned.networks.get(&on.network).filter(|it| it.config_from.is_none())
        {
            Some(network) => on.addresses.iter().all(|&at| {
                is_static(at) && network.subnets.iter().any(|subnet| subnet.contains(at))
                    || network.blocks.iter().any(|block| block.contains(at))
            }),
            None => self.get_by_id(on.network).is_some(),
        };

        let is_settled = record.attachments.iter().all(is_valid) && record.missing_static_address().is_none();
        !record.is_balanced() && !is_settled && self.resolve(&record.network, true).is_ok()
    }

    /// Allocates addresses for a container, keeping its existing ones where possible. `held` lists the addresses of
    /// other containers.
    pub fn allocate_addresses(&self, record: &mut ContainerRecord, held: &HeldAddresses) -> Result<()> {
        let networks = self.resolve(&record.network, !record.is_balanced())?;
        let allocate = |(spec, network): &(_, _)| self.allocate_on_network(record, spec, network, held);
        let attachments = networks.iter().map(allocate).collect::<Result<Vec<_>>>()?;

        // While a project's container is stopped, its address on a local network is free for other services.
        let was_released = held.is_starting && record.task.is_some() && !record.is_balanced();
        if was_released || attachments != record.attachments {
            let stale_since = self.assignments().peers.values().filter_map(|peer| peer.stale_since).max();
            record.address_version = stale_since.unwrap_or_default();
        }

        record.attachments = attachments;
        Ok(())
    }

    fn allocate_on_network(
        &self,
        record: &ContainerRecord,
        spec: &AttachmentSpec,
        network: &ResolvedNetwork,
        held: &HeldAddresses,
    ) -> Result<Attachment> {
        let fail = |reason: String| Error::NoAddress { network: network.name.clone(), reason, full_lease: None };
        if spec.mac_address.is_some() && matches!(network.link.link, NetworkDriver::Ipvlan { .. }) {
            return Err(fail(
                "interfaces on an ipvlan network use the MAC address of their parent; do not specify a MAC address"
                    .into(),
            ));
        }

        let node = self.node();
        let assigned = self.assignments();
        // The node alone manages the addresses that come from its config-only network.
        let is_local = match assigned.networks.get(&network.id) {
            Some(assignment) => configure(assignment, &self.state.lock().configs)?.is_some(),
            None => true,
        };
        let (mut used, avoided) = if is_local { held.on_local(network) } else { held.on_swarm(network) };
        used.extend(network.reserved.iter().copied());

        let services = assigned.endpoints.values().flat_map(|endpoint| &endpoint.networks);
        used.extend(services.filter(|on| on.network == network.id).flat_map(|on| on.all_vips()));
        let kept = record.attachments.iter().find(|attachment| attachment.network == network.id);
        let kept = kept.map(|attachment| attachment.addresses.as_slice()).unwrap_or_default();

        // Ignore other nodes' claims on an address that this container is already using, because this node rejects such
        // claims.
        let claims = || {
            remote_claims(&assigned, node, network.id).filter(|it| !(held.is_using_own && kept.contains(&it.address)))
        };
        used.extend(claims().map(|claim| claim.address));

        let mut chosen = spec.ipv4_address.into_iter().chain(spec.ipv6_address);
        let claimed = |address| {
            claims().find(|it| it.address == address).map(|it| address_in_use_message(&it.container, address))
        };
        let reason = |address| remote_conflict(&assigned, node, network, address).or_else(|| claimed(address));
        if let Some(reason) = chosen.find_map(reason) {
            return Err(fail(reason));
        }

        let service = record.task.map(|owner| owner.service);
        let mut recent = self.state.lock().recent_backends.of_other_services(network.id, service, Instant::now());
        recent.retain(|address| !(held.is_using_own && kept.contains(address)));
        let mut addresses = Vec::new();
        for family in Family::ALL {
            let fixed = match family {
                Family::V4 => spec.ipv4_address,
                Family::V6 => spec.ipv6_address.filter(|_| !(is_local && ignores_ipv6(network))),
            };
            let (subnets, blocks) = network.subnets_and_blocks(family);
            let Some(first) = subnets.first() else {
                let Some(address) = fixed else { continue };
                return Err(fail(format!(
                    "the network has no subnet in the address family of static address {address}"
                )));
            };

            // On a local network, every start takes the lowest free address.
            let kept = kept.iter().copied().find(|address| Family::of(*address) == family);
            // On an overlay network, the block of an old address may belong to another node by now.
            let is_own = |address: &IpAddr| blocks.iter().any(|block| block.contains(*address));
            let kept = kept.filter(|address| if is_local { held.is_using_own } else { is_own(address) });

            // On `bridge`, derive a swarm task's address from its ID. Every node has the same `bridge` subnet, and a
            // published port can only balance across distinct addresses.
            let task = record.task.filter(|_| network.id == self.bridge.id && !spec.local);
            let range = blocks.first().unwrap_or(first);
            let kept = kept.or_else(|| range.nth(task?.task.bits() % range.size()));
            let mut used = used.clone();
            used.extend(network.fixed.iter().filter(|_| fixed.is_none()));

            let choose_without = |used: &[IpAddr]| choose(&subnets, &blocks, (used, &avoided), fixed, kept);
            let chosen = choose_without(&[&used[..], &recent].concat()).or_else(|_| choose_without(&used));
            addresses.push(chosen.map_err(|error| allocation_error(network, is_local, &error))?);
        }

        if addresses.is_empty() {
            return Err(fail("the network has no subnet".into()));
        }
        Ok(Attachment { network: network.id, addresses })
    }
}

fn allocation_error(network: &ResolvedNetwork, is_local: bool, error: &AllocationError) -> Error {
    let is_lease_full = !is_local && matches!(error, AllocationError::Exhausted(_));
    let hint = if is_lease_full { " (the managers did not give this node more addresses)" } else { "" };

    Error::NoAddress {
        network: network.name.clone(),
        reason: format!("{error}{hint}"),
        full_lease: is_lease_full.then_some(network.id),
    }
}

/// Returns an error message if a container on another node already uses the static `address`.
pub fn remote_conflict(
    assigned: &Assignments,
    node: NodeId,
    network: &ResolvedNetwork,
    address: IpAddr,
) -> Option<String> {
    let has_it = |on: NetworkId, addresses: &[IpAddr]| on == network.id && addresses.contains(&address);
    let tasks = assigned.endpoints.values().flat_map(|service| &service.backends).filter(|task| task.node != node);
    let mut tasks = tasks.filter(|task| task.attachments.iter().any(|on| has_it(on.network, &on.addresses)));
    let mut others = assigned.peer_endpoints.values().flatten().filter(|on| has_it(on.network, &on.addresses));
    let holder = tasks.next().map(|task| &task.name).or_else(|| others.next()?.names.first());
    // Only routed networks span nodes. On other networks each node has an independent address space.
    let holder = holder.filter(|_| network.link.link == NetworkDriver::Routed)?;
    Some(address_in_use_message(holder, address))
}

fn address_in_use_message(holder: &str, address: IpAddr) -> String {
    format!(
        "address {address} is in use by container {holder} on another node: choose a different address, or recreate that container"
    )
}

/// Chooses an address in `subnets`: `fixed` if given, else `kept` (the previous address) if it is still available, else
/// a free one. The addresses in `avoided` are used as a last resort.
fn choose(
    subnets: &[IpSubnet],
    blocks: &[IpSubnet],
    (used, avoided): (&[IpAddr], &[IpAddr]),
    fixed: Option<IpAddr>,
    kept: Option<IpAddr>,
) -> std::result::Result<IpAddr, AllocationError> {
    let wanted = fixed.or(kept.filter(|address| !used.contains(address)));
    let choose_excluding =
        |others: &[IpAddr], wanted| ip_allocator::allocate(subnets, blocks, &others.iter().copied().collect(), wanted);
    let chosen = wanted.map(|address| choose_excluding(used.contains(&address).then_some(address).as_slice(), wanted));
    // If the previous address is no longer valid, for example because the subnet changed, fall back to a free one. A
    // static address has no fallback.
    if let Some(chosen) = chosen.filter(|chosen| chosen.is_ok() || fixed.is_some()) {
        return chosen;
    }
    choose_excluding(&[used, avoided].concat(), None).or_else(|_| choose_excluding(used, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_container_address_is_reused_only_if_requested_or_none_is_free() {
        let subnet: IpSubnet = "10.0.0.0/29".parse().unwrap();
        let address = |last: u8| IpAddr::from([10, 0, 0, last]);
        let used = [address(1)];
        let chosen = |stopped: std::ops::Range<u8>, fixed: Option<u8>, kept: Option<u8>| {
            let stopped: Vec<IpAddr> = stopped.map(address).collect();
            choose(&[subnet], &[subnet], (&used, &stopped), fixed.map(address), kept.map(address)).ok()
        };
        assert_eq!(chosen(2..6, None, None), Some(address(6)));
        assert_eq!(chosen(2..7, None, None), Some(address(2)), "no other address is free");
        assert_eq!(chosen(2..6, Some(3), None), Some(address(3)));
        assert_eq!(chosen(2..6, None, Some(3)), Some(address(3)), "keeps its previous address");
        assert_eq!(chosen(2..6, None, Some(1)), Some(address(6)), "a running container has its previous address");
        assert_eq!(chosen(2..6, Some(1), None), None);
    }
}
