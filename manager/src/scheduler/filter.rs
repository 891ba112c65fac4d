//! Scheduler filters: the reasons why a task cannot run on a node.

use model::{Availability, Network, Node, NodeId, NodeState, Task};

use super::free::Free;
use crate::allocator::can_lease;
use crate::state::{BRIDGE, State};

/// Returns the names of the task's cluster-scoped networks. `bridge` is excluded because it is local to each node.
fn networks(task: &Task) -> impl Iterator<Item = &str> {
    let attachments = task.spec.network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE);
    attachments.map(|on| on.network.as_str())
}

/// Returns the first of the task's networks whose subnets have not been allocated yet.
pub fn unallocated<'a>(state: &State, task: &'a Task) -> Option<&'a str> {
    let unknown = |name: &&str| {
        let lacks = |network: &Network| network.subnets.is_empty() || !network.spec.is_complete(&network.subnets);
        state.network_named(name).is_none_or(lacks)
    };
    networks(task).find(unknown)
}

/// Returns the reason why the task cannot run on the node, or `None` if it can. `service_tasks` is the number of tasks
/// of the same service on the node.
pub fn refusal(state: &State, task: &Task, node: NodeId, free: Option<&Free<'_>>, own: usize) -> Option<String> {
    let service = state.services.get(&task.service);
    let placement = service.map(|service| &service.spec.placement);
    let (Some(node), Some(free)) = (state.nodes.get(&node), free) else { return Some("unknown".into()) };
    if placement.and_then(|placement| placement.node).is_some_and(|pinned| pinned != node.id) {
        return Some("not the node where the project was brought up".into());
    }
    let availability = placement.map_or(node.spec.availability, |placement| placement.availability(node));
    if availability != Availability::Active {
        return Some(format!("set to {availability}"));
    }
    match node.state {
        NodeState::Unknown => return Some("not heard of since this manager began".into()),
        NodeState::Down => return Some("down".into()),
        NodeState::Ready => {}
    }
    if let Some(unmet) = placement.and_then(|placement| placement.unmet(node)) {
        return Some(format!("constraint {unmet} not met"));
    }
    if let Some(placement) = placement.filter(|placement| !placement.runs_on(node)) {
        let (os, architecture) = (&node.description.os, &node.description.architecture);
        return Some(format!("its image is for {}, not for {os}/{architecture}", placement.platforms.join(", ")));
    }
    let most = placement.map_or(0, |placement| placement.max_replicas) as usize;
    if most > 0 && own >= most && task.bound.is_none() {
        return Some(format!("has the most tasks of the service that a node may have, {most}"));
    }
    free.lacks(task)
        .map(|what| format!("not enough {what} left for the reservation"))
        .or_else(|| {
            let port = free.taken_port(service)?;
            Some(format!("port {}/{} of the host is taken", port.published.unwrap_or_default(), port.protocol))
        })
        .or_else(|| without_addresses(state, task, node.id))
        .or_else(|| overlap(state, task, node))
}

/// Returns a rejection reason if one of the task's networks has no address block for the node and cannot allocate one.
fn without_addresses(state: &State, task: &Task, node: NodeId) -> Option<String> {
    let full = networks(task).filter_map(|name| state.network_named(name)).find(|network| !can_lease(network, node))?;
    Some(format!("network {} has no addresses left; give it a larger subnet", full.spec.name))
}

/// Returns a rejection reason if one of the task's networks overlaps a subnet that the node uses locally.
fn overlap(state: &State, task: &Task, node: &Node) -> Option<String> {
    networks(task).filter_map(|name| state.network_named(name)).find_map(|network| {
        let (subnet, other, holder) = node.description.overlap(&network.subnets)?;
        // A macvlan or ipvlan network is expected to share its parent interface's subnet.
        (!network.spec.is_elsewhere()).then(|| {
            format!(
                "subnet {subnet} of network {} overlaps with {other}, which the node has already ({holder}); make the \
                 network anew, or give it another subnet",
                network.spec.name
            )
        })
    })
}
