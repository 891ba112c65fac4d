//! Decides which replicas leave a node that is shutting down (ADR 86). They then move as in a drain.

use model::{Node, NodeId, Service, Task};

use crate::scheduler;
use crate::state::State;

/// Returns whether the task's node is shutting down, and another node can take the task over.
pub(super) fn must_leave(state: &State, service: &Service, task: &Task) -> bool {
    // The replacement may have taken the last free place.
    let has_destination = || replacement(state, task).is_some() || scheduler::fits_elsewhere(state, task);
    is_on_stopping_node(state, task) && is_movable(state, service, task) && has_destination()
}

/// Returns whether `node` is shutting down and should wait, because one of its replicas is still moving.
pub fn is_in_progress(state: &State, node: NodeId) -> bool {
    let is_starting = |task: &Task| {
        let has_failed = task.status.state.is_terminal() || task.failed_attempts > 0 || task.status.restart_count() > 0;
        !has_failed && !task.status.is_serving()
    };
    // A stopping node starts nothing.
    let is_stranded = |task: &Task| is_on_stopping_node(state, task) && !scheduler::fits_elsewhere(state, task);
    let is_moving = |task: &Task| {
        let Some(service) = state.services.get(&task.service) else { return false };
        if replacement(state, task).is_some_and(is_stranded) {
            return false;
        }
        if task.status.state.is_terminal() {
            return is_movable(state, service, task) && replacement(state, task).is_some_and(is_starting);
        }
        must_leave(state, service, task)
    };

    state.nodes.get(&node).is_some_and(Node::is_stopping) && state.tasks_on(node).any(|task| is_moving(task))
}

/// Returns whether the task is a replica that leaves no data behind. Unlike a drained node, this one is expected back.
pub(super) fn is_movable(state: &State, service: &Service, task: &Task) -> bool {
    let is_replica = service.spec.is_swarm() && !service.is_scheduled() && !state.is_one_off(service);
    let is_bound = task.is_tied_to_node() || leaves_data_behind(task);
    is_replica && !task.is_canary() && !is_bound
}

/// Returns whether a replacement on another node would start without data that the task has written.
pub(super) fn leaves_data_behind(task: &Task) -> bool {
    let writes_to_host = task.spec.mounts().any(|mount| mount.writable_path().is_some());
    task.status.has_anonymous_volume || writes_to_host
}

/// Returns the live task of the same slot on another node.
fn replacement<'a>(state: &'a State, task: &Task) -> Option<&'a Task> {
    let mut tasks = state.tasks_in_slot(task.service, task.slot_key());
    tasks.find(|other| other.is_live() && other.node.is_some() && other.node != task.node)
}

fn is_on_stopping_node(state: &State, task: &Task) -> bool {
    task.node.and_then(|node| state.nodes.get(&node)).is_some_and(Node::is_stopping)
}
