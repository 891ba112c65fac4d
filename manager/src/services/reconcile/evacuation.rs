//! Decides which replicas leave a node that is shutting down. They then move as in a drain.

use model::{Node, NodeId, Service, Task};

use crate::scheduling::scheduler;
use crate::scheduling::scheduler::mobility::is_movable;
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

/// Returns the live task of the same slot on another node.
fn replacement<'a>(state: &'a State, task: &Task) -> Option<&'a Task> {
    let mut tasks = state.tasks_in_slot(task.service, task.slot_key());
    tasks.find(|other| other.is_live() && other.node.is_some() && other.node != task.node)
}

fn is_on_stopping_node(state: &State, task: &Task) -> bool {
    task.node.and_then(|node| state.nodes.get(&node)).is_some_and(Node::is_stopping)
}
