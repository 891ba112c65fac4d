//! Chooses the network that provides a container's default route and receives its published ports. Pure.

use std::cmp::Reverse;

use model::{AttachmentSpec, NetworkDriver, NetworkId};

use super::inputs::SandboxAttachment;
use super::resolved::ResolvedNetwork;

/// Sorts a container's attachments so that the preferred one comes first. `networks` has the request for each.
///
/// The order is Docker's (`Endpoint.Less` in libnetwork): the highest gateway priority, then external access, then both
/// address families, then the network's name. A container on an overlay network keeps the requested order, because
/// other nodes derive the target of its published ports from that order.
pub fn sort_by_preference(attachments: &mut [SandboxAttachment], networks: &[(AttachmentSpec, ResolvedNetwork)]) {
    if has_overlay(networks) {
        return;
    }
    attachments.sort_by_key(|on| {
        let (spec, network) = networks.iter().find(|(_, network)| network.id == on.network)?;
        Some((Reverse(spec.gateway_priority), network.internal, Reverse(on.addresses.len()), &network.name))
    });
}

/// Returns whether network `id` provides the default route, whatever the requested order.
///
/// As in Swarm, macvlan and ipvlan take it from an overlay network that has no higher gateway priority. The order
/// stays, because it also decides on which network a name resolves.
pub fn takes_default_route(id: NetworkId, networks: &[(AttachmentSpec, ResolvedNetwork)]) -> bool {
    let Some((spec, network)) = networks.iter().find(|(_, network)| network.id == id) else { return false };
    let is_outranked =
        networks.iter().any(|(other, on)| !on.internal && other.gateway_priority > spec.gateway_priority);
    network.link.link.parent().is_some() && has_overlay(networks) && !is_outranked
}

fn has_overlay(networks: &[(AttachmentSpec, ResolvedNetwork)]) -> bool {
    networks.iter().any(|(_, network)| network.link.link == NetworkDriver::Routed)
}
