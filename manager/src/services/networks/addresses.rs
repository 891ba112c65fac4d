//! Static IP reservations (claims) that nodes make for standalone containers. A free address goes to the first node
//! that requests it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{AddressClaim, Network, NetworkId, NodeId, ReservationStatus};

use crate::services::commands::conflicts::{describe_claimant, fixed_addresses, on_node};
use crate::state::{BRIDGE, Draft, State};

/// Maximum number of claims by one node on one network. Each claim is a route on all other nodes.
const NODE_CLAIMS_MAX: usize = 1024;
/// Maximum number of claims by all nodes on one network. Every agent session holds a route for each claim.
const NETWORK_CLAIMS_MAX: usize = 2048;

/// Applies a node's report of static IP claims. The report lists all of the node's own claims and its responses to
/// other nodes' claims. Never fails, because an error would end the node's session.
pub(crate) fn update_claims(draft: &mut Draft, node: NodeId, reported: &[AddressClaim]) {
    let claimed = draft.state.networks.values().filter(|network| !network.claims.is_empty());
    let ids = claimed.map(|network| network.id).chain(reported.iter().map(|claim| claim.network));
    for id in ids.collect::<BTreeSet<NetworkId>>() {
        let Some(network) = draft.state.networks.get(&id) else { continue };
        let reported: Vec<&AddressClaim> = reported.iter().filter(|claim| claim.network == id).collect();
        let claims = claims_after(draft, network, node, &reported);
        if claims != network.claims {
            draft.put_network(Network { claims, ..network.clone() });
        }
    }
}

fn claims_after(draft: &Draft, network: &Network, node: NodeId, reported: &[&AddressClaim]) -> Vec<AddressClaim> {
    let mut claims = network.claims.clone();
    claims.retain_mut(|known| {
        let report = reported.iter().find(|report| (report.node, report.address) == (known.node, known.address));
        if known.node == node {
            // A new ticket means that the node is retrying a claim that was not granted.
            let Some(report) = report.filter(|report| known.is_granted() || report.ticket == known.ticket) else {
                return false;
            };
            (known.ticket, known.container) = (report.ticket, report.container.clone());
        } else if let Some(report) = report.filter(|report| report.since == known.since)
            && known.status == ReservationStatus::Open
            && network.block_owner(known.address) == Some(node)
        {
            known.status = match &report.status {
                ReservationStatus::Taken(holder) => ReservationStatus::Taken(on_node(&draft.state, holder, node)),
                other => other.clone(),
            };
        }
        true
    });
    if !draft.state.may_attach(network, node) || network.spec.name == BRIDGE || network.spec.is_shared_link() {
        return claims;
    }

    let mut own: BTreeSet<IpAddr> = BTreeSet::new();
    own.extend(claims.iter().filter(|claim| claim.node == node).map(|claim| claim.address));
    for &report in reported.iter().filter(|report| report.node == node) {
        let is_inside = network.subnets.iter().any(|subnet| subnet.contains(report.address));
        if is_inside && own.len() < NODE_CLAIMS_MAX && claims.len() < NETWORK_CLAIMS_MAX && own.insert(report.address) {
            let is_member = |id: &NodeId| draft.state.nodes.get(id).is_some_and(|it| !draft.state.has_left(it));
            let lessee = network.block_owner(report.address).filter(is_member);
            let status = match (address_owner(&draft.state, network, report.address, node), lessee) {
                (Some(holder), _) => ReservationStatus::Taken(holder),
                // The node that owns the address block allocates from it locally, so only that node knows
                // whether the address is free.
                (None, Some(lessee)) if lessee != node => ReservationStatus::Open,
                (None, _) => ReservationStatus::Granted,
            };
            claims.push(AddressClaim { since: draft.version, status, ..report.clone() });
        }
    }
    claims
}

/// Describes the service, task or container that uses `address`, as far as the managers know. Claims by `requester`
/// are ignored.
fn address_owner(state: &State, network: &Network, address: IpAddr, requester: NodeId) -> Option<String> {
    if network.spec.ipam.reserved().any(|reserved| reserved == address) {
        return Some("the network itself".into());
    }

    for service in state.services.values() {
        let vips = service.endpoint.vips.iter().map(|vip| vip.address);
        if vips.chain(fixed_addresses(&service.spec.network)).any(|held| held == address) {
            return Some(format!("service {}", service.spec.name));
        }
    }

    // A task keeps its static address even if its service now specifies a different one.
    let mut tasks = state.static_ip_tasks();
    if let Some(task) = tasks.find(|task| fixed_addresses(&task.spec.network).any(|held| held == address)) {
        return Some(format!("task {}", task.name));
    }

    let claim = network.claims.iter().find(|it| it.address == address && it.node != requester && it.is_active())?;
    Some(describe_claimant(state, claim))
}
