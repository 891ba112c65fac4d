//! Static IP claims. A node must claim a static address that lies outside its own address blocks. This module checks
//! this node's claims and responds to those of other nodes. Pure.

use std::net::IpAddr;

use model::{AddressClaim, Assignments, IpSubnet, NetworkDriver, NetworkId, NodeId, ReservationStatus};

use super::resolved::ResolvedNetwork;

fn any_contains(subnets: &[IpSubnet], address: IpAddr) -> bool {
    subnets.iter().any(|subnet| subnet.contains(address))
}

/// Returns whether `address` must be claimed because it is in a swarm network but outside this node's address blocks.
pub fn needs_claim(assigned: &Assignments, network: &ResolvedNetwork, address: IpAddr) -> bool {
    let is_shared = assigned.data_path_port.is_some() && assigned.networks.contains_key(&network.id);
    let is_beyond = any_contains(&network.subnets, address) && !any_contains(&network.blocks, address);
    is_shared && network.link.link == NetworkDriver::Routed && is_beyond
}

/// Returns the managers' decision on the claim `own`. The claim's `ticket` must match too, because an earlier claim on
/// the same address may have been granted and then released.
pub fn status<'a>(assigned: &'a Assignments, own: &AddressClaim) -> Option<&'a ReservationStatus> {
    let is_same_claim =
        |claim: &&AddressClaim| (claim.node, claim.address, claim.ticket) == (own.node, own.address, own.ticket);
    Some(&assigned.networks.get(&own.network)?.claims.iter().find(is_same_claim)?.status)
}

/// Returns this node's responses to undecided claims that other nodes have made on addresses in this node's blocks.
/// `holder` returns the name of the local container that uses an address.
pub fn responses(
    assigned: &Assignments,
    node: NodeId,
    holder: impl Fn(NetworkId, IpAddr) -> Option<String>,
) -> Vec<AddressClaim> {
    let mut answers = Vec::new();
    for network in assigned.networks.values() {
        let open = network.claims.iter().filter(|claim| claim.node != node && claim.status == ReservationStatus::Open);
        for claim in open.filter(|claim| any_contains(&network.blocks, claim.address)) {
            let status = match holder(network.id, claim.address) {
                Some(name) => ReservationStatus::Taken(format!("container {name}")),
                None if ResolvedNetwork::from(network).gateways.contains(&claim.address) => {
                    ReservationStatus::Taken("the gateway".into())
                }
                None => ReservationStatus::Granted,
            };
            answers.push(AddressClaim { status, ..claim.clone() });
        }
    }
    answers
}

/// Returns other nodes' active claims on `network`. This node must not allocate those addresses, because it may already
/// have granted the claims.
pub fn remote_claims(assigned: &Assignments, node: NodeId, network: NetworkId) -> impl Iterator<Item = &AddressClaim> {
    let all = assigned.networks.get(&network).into_iter().flat_map(|network| &network.claims);
    all.filter(move |claim| claim.node != node && claim.is_active())
}
