//! This node's handling of claims on static addresses that lie outside the claiming node's address blocks (ADR 40).
//! Pure.

use std::net::IpAddr;

use model::{AddressClaim, Assignments, ClaimVerdict, IpSubnet, Link, NetworkId, NodeId};

use super::served::Served;

fn within(parts: &[IpSubnet], address: IpAddr) -> bool {
    parts.iter().any(|part| part.contains(address))
}

/// Returns whether `address` must be claimed because it is in a swarm network but outside this node's address blocks.
pub fn needs_claim(assigned: &Assignments, network: &Served, address: IpAddr) -> bool {
    let is_shared = assigned.data_path_port.is_some() && assigned.networks.contains_key(&network.id);
    let is_beyond = within(&network.subnets, address) && !within(&network.blocks, address);
    is_shared && network.link.link == Link::Routed && is_beyond
}

/// Returns the managers' decision on exactly this claim. The ticket must match, because an earlier claim on the same
/// address may have been granted and then released.
pub fn verdict<'a>(assigned: &'a Assignments, own: &AddressClaim) -> Option<&'a ClaimVerdict> {
    let is_it = |told: &&AddressClaim| (told.node, told.address, told.ticket) == (own.node, own.address, own.ticket);
    Some(&assigned.networks.get(&own.network)?.claims.iter().find(is_it)?.verdict)
}

/// Returns this node's responses to other nodes' open claims on addresses in its blocks. `holder` returns the name of
/// the local container that uses an address.
pub fn answers(
    assigned: &Assignments,
    node: NodeId,
    holder: impl Fn(NetworkId, IpAddr) -> Option<String>,
) -> Vec<AddressClaim> {
    let mut answers = Vec::new();
    for network in assigned.networks.values() {
        let open = network.claims.iter().filter(|claim| claim.node != node && claim.verdict == ClaimVerdict::Open);
        for claim in open.filter(|claim| within(&network.blocks, claim.address)) {
            let verdict = match holder(network.id, claim.address) {
                Some(name) => ClaimVerdict::Taken(format!("container {name}")),
                None if Served::from(network).gateways.contains(&claim.address) => {
                    ClaimVerdict::Taken("the gateway".into())
                }
                None => ClaimVerdict::Granted,
            };
            answers.push(AddressClaim { verdict, ..claim.clone() });
        }
    }
    answers
}

/// Returns other nodes' active claims on `network`. This node must not allocate those addresses, because it may already
/// have granted the claims.
pub fn of_others(assigned: &Assignments, node: NodeId, network: NetworkId) -> impl Iterator<Item = &AddressClaim> {
    let all = assigned.networks.get(&network).into_iter().flat_map(|network| &network.claims);
    all.filter(move |claim| claim.node != node && claim.stands())
}
