//! Counts the standalone containers for which a node gets addresses. Only the node knows them, and a worker may lie.

use model::{IpSubnet, Network, NodeId};

use crate::state::State;

/// The number of a worker's standalone containers on one network that count. They also count for at most half of it.
const WORKER_CONTAINERS_MAX: u128 = 1024;

/// Returns how many standalone containers on `node` use an address of `network`, or wait for one.
pub fn standalone_containers(state: &State, network: &Network, node: NodeId) -> u128 {
    let Some(node) = state.nodes.get(&node).filter(|_| network.spec.attachable) else { return 0 };

    // Agents of earlier releases report only the containers that run.
    let running = node.description.attached.iter().filter(|on| on.network == network.id).count() as u128;
    let reported = node.description.address_demand.get(&network.id).map_or(0, |count| u128::from(*count));
    let count = running.max(reported);

    if count == 0 || !state.is_worker(node.id) {
        return count;
    }
    count.min(WORKER_CONTAINERS_MAX).min(capacity(network).div_ceil(2))
}

/// Returns the number of addresses in the network's smaller family.
fn capacity(network: &Network) -> u128 {
    let size = |is_ipv4: bool| {
        let subnets = network.subnets.iter().filter(|subnet| subnet.is_ipv4() == is_ipv4);
        let ranges = subnets.map(|subnet| network.spec.ipam.range_of(*subnet));
        ranges.map(|range: IpSubnet| range.size()).reduce(u128::saturating_add)
    };
    [true, false].into_iter().filter_map(size).min().unwrap_or(0)
}
