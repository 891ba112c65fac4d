//! Scheduler filters: the reasons why a task cannot run on a node.

use model::confinement::CONFINED_LABEL;
use model::{Availability, Network, Node, NodeId, NodeState, Task};

use super::node_info::AvailableResources;
use crate::scheduling::allocator::{exhausted_range, full_range};
use crate::state::{BRIDGE, State};

/// Returns the names of the task's cluster-scoped networks. `bridge` is excluded because it is local to each node.
fn networks(task: &Task) -> impl Iterator<Item = &str> {
    let attachments = task.spec.network.attachments().iter().filter(|on| !on.local && on.network != BRIDGE);
    attachments.map(|on| on.network.as_str())
}

/// Returns the first of the task's networks whose subnets have not been allocated yet.
pub fn unallocated_network<'a>(state: &State, task: &'a Task) -> Option<&'a str> {
    let unknown = |name: &&str| {
        let lacks = |network: &Network| {
            network.subnets.is_empty() && network.spec.config_from.is_none()
                || !network.spec.has_required_subnets(&network.subnets)
        };
        state.network_named(name).is_none_or(lacks)
    };
    networks(task).find(unknown)
}

/// Returns the reason why the task cannot run on the node, or `None` if it can. `service_tasks` is the number of tasks
/// of the same service on the node. `placed` lists the tasks that this scheduling pass has assigned to any node.
pub fn rejection_reason(
    state: &State,
    task: &Task,
    node: NodeId,
    free: Option<&AvailableResources<'_>>,
    service_tasks: usize,
    placed: &[&Task],
) -> Option<String> {
    let service = state.services.get(&task.service);
    let placement = service.map(|service| service.placement_for(task.spec_version));
    let (Some(node), Some(free)) = (state.nodes.get(&node), free) else { return Some("unknown node".into()) };
    if placement.and_then(|placement| placement.node).is_some_and(|pinned| pinned != node.id) {
        return Some("project is pinned to another node".into());
    }

    let availability = state.availability_for(task, node);
    if availability != Availability::Active {
        return Some(format!("availability is {availability}"));
    }

    match node.state {
        NodeState::Unknown => return Some("no heartbeat since this manager started".into()),
        NodeState::Down => return Some("down".into()),
        NodeState::Ready if node.has_failed_disk() => return Some("its disk has failed".into()),
        NodeState::Ready if node.has_failed_assignments() => return Some("cannot apply its assignments".into()),
        NodeState::Ready if node.is_stopping() => return Some("shutting down".into()),
        NodeState::Ready if node.description.conditions.safe_mode => return Some("in safe mode".into()),
        NodeState::Ready => {}
    }

    if let Some(unmet) = placement.and_then(|placement| placement.unmet(node)) {
        return Some(format!("constraint {unmet} not met"));
    }

    if service.is_some_and(|service| state.is_kept_off(service, task, node)) {
        return Some("reserved for the services that select it".into());
    }

    // The run of a deployer's job outlives a rollback to an admin's spec, so the task's label counts too.
    let label = task.spec.container.labels.get(CONFINED_LABEL).map(String::as_str);
    let stack = label.or_else(|| service?.confined_to());
    if let Some(unmet) = stack.and_then(|stack| state.grants_of(stack).nodes.iter().find(|it| !it.is_met(node))) {
        return Some(format!("not granted to the stack, which is limited to {unmet}"));
    }

    if let Some(placement) = placement.filter(|placement| !placement.supports_platform(node)) {
        let os = &node.description.os;
        let architecture = &node.description.architecture;
        return Some(format!("image supports {}, not {os}/{architecture}", placement.platforms.join(", ")));
    }

    // A project has no other node, and its container reports the exact error.
    let can_move = placement.is_none_or(|placement| placement.node.is_none());
    let mut requests = task.spec.containers().flat_map(|container| &container.device_requests);
    if can_move && let Some(missing) = requests.find_map(|request| request.missing_from(&node.description.devices)) {
        return Some(missing);
    }
    if can_move
        && let Some(driver) = task
            .spec
            .containers()
            .flat_map(|it| it.volume_plugins())
            .find(|it| !node.description.volume_plugins.contains(*it))
    {
        return Some(format!("volume driver {driver} is missing or does not respond"));
    }

    if let Some(moving) = state.blocking_move(task, node.id) {
        return Some(format!("volume {} is being moved", moving.names()));
    }

    let max_replicas = placement.map_or(0, |placement| placement.max_replicas) as usize;
    if max_replicas > 0 && service_tasks >= max_replicas && task.pinned_node.is_none() {
        return Some(format!("max replicas per node ({max_replicas}) reached"));
    }

    if free.has_probe_conflict(task) {
        return Some("another task of the service uses the probed port on the host's network".into());
    }

    free.insufficient_resource(task)
        .map(|what| format!("not enough {what} left for the reservation"))
        .or_else(|| {
            let port = free.conflicting_port(task)?;
            Some(format!("host port {}/{} is already in use", port.published.unwrap_or_default(), port.protocol))
        })
        .or_else(|| address_exhaustion(state, task, node.id, placed))
        .or_else(|| overlap(state, task, node))
}

/// Returns a rejection reason if one of the task's networks has no address for it on the node.
fn address_exhaustion(state: &State, task: &Task, node: NodeId, placed: &[&Task]) -> Option<String> {
    networks(task).filter_map(|name| state.network_named(name)).find_map(|network| {
        let range = exhausted_range(state, network, node).or_else(|| full_range(state, network, task, node, placed))?;
        let name = &network.spec.name;
        Some(if network.subnets.contains(&range) {
            format!("network {name} has no addresses left; give it a larger subnet")
        } else {
            format!("network {name} has no addresses left in {range}; give it a larger --ip-range")
        })
    })
}

/// Returns a rejection reason if one of the task's networks overlaps a subnet that the node uses locally.
fn overlap(state: &State, task: &Task, node: &Node) -> Option<String> {
    networks(task).filter_map(|name| state.network_named(name)).find_map(|network| {
        let (subnet, other, holder) = node.description.overlap(&network.subnets)?;
        // A macvlan or ipvlan network is expected to share its parent interface's subnet.
        (!network.spec.bypasses_host()).then(|| {
            format!(
                "subnet {subnet} of network {} overlaps with {other}, which is in use on the node ({holder}); recreate the network or choose another subnet",
                network.spec.name
            )
        })
    })
}
