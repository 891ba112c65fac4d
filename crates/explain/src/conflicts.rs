//! Finds addresses and ports that are claimed twice. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use model::{Node, NodeState, Service};

fn mesh_endpoint(node: &Node) -> Option<SocketAddr> {
    node.description.mesh.filter(|_| !node.key.is_empty()).map(|mesh| mesh.endpoint())
}

/// Returns the only nodes that [`find_duplicate_address`] can find, so that checking every node takes linear time.
pub fn nodes_sharing_an_address<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Vec<&'a Node> {
    let mut by_address: BTreeMap<SocketAddr, Vec<&Node>> = BTreeMap::new();
    for (address, node) in nodes.into_iter().filter_map(|node| Some((mesh_endpoint(node)?, node))) {
        by_address.entry(address).or_default().push(node);
    }
    by_address.into_values().filter(|nodes| nodes.len() > 1).flatten().collect()
}

/// Returns another node that advertises the same WireGuard endpoint as `node`, together with that address.
pub fn find_duplicate_address<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    node: &Node,
) -> Option<(&'a Node, SocketAddr)> {
    let own = mesh_endpoint(node)?;
    let other = nodes.into_iter().find(|other| other.id != node.id && mesh_endpoint(other) == Some(own))?;
    Some((other, own))
}

/// The hint shown when two nodes advertise the same address.
pub const DUPLICATE_ADDRESS_HINT: &str = "if one of the nodes no longer exists, remove it with `orca node rm NODE`; \
    otherwise give each machine a unique address, or specify one with `--data-path-addr` when joining";

/// Describes each of the `nodes` that is up and cannot publish a port of `service`.
pub fn port_conflicts<'a>(service: &Service, nodes: impl IntoIterator<Item = &'a Node>) -> Vec<String> {
    let describe = |node: &Node| {
        let reason = node.description.port_conflicts.get(&service.id)?;
        Some(format!("service {} cannot publish a port on node {}: {reason}", service.spec.name, node.name()))
    };
    nodes.into_iter().filter(|node| node.state == NodeState::Ready).filter_map(describe).collect()
}
