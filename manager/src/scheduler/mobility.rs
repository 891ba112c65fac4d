//! Says which tasks may change their node without a request from a user.

use model::{Service, Task};

use crate::state::State;

/// Returns whether the task is a replica that leaves no data behind.
pub fn is_movable(state: &State, service: &Service, task: &Task) -> bool {
    let is_replica = service.spec.is_swarm() && !service.is_scheduled() && !state.is_one_off(service);
    let is_bound = task.is_tied_to_node() || leaves_data_behind(task);
    is_replica && !task.is_canary() && !is_bound
}

/// Returns whether a replacement on another node would start without data that the task has written.
pub fn leaves_data_behind(task: &Task) -> bool {
    let writes_to_host = task.spec.mounts().any(|mount| mount.writable_path().is_some());
    task.status.has_anonymous_volume || writes_to_host
}

/// Returns whether the task is stopping, or has a replacement on a node.
pub fn is_leaving(state: &State, task: &Task) -> bool {
    let replaces = |other: &Task| {
        other.meta.created_at > task.meta.created_at && other.node.is_some() && !other.status.state.is_terminal()
    };
    !task.is_live() || state.tasks_in_slot(task.service, task.slot_key()).any(replaces)
}
