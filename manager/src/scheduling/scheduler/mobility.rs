//! Says which tasks may change their node without a request from a user.

use model::{Service, Task};

use crate::state::State;

/// Returns whether the task is a replica that leaves no data behind.
pub fn is_movable(state: &State, service: &Service, task: &Task) -> bool {
    let writes_to_host = task.spec.mounts().any(|mount| mount.writable_path().is_some());
    state.is_long_running(service) && !task.is_canary() && !task.is_tied_to_node() && !writes_to_host
}

/// Returns whether the task is stopping, or has a replacement on a node.
pub fn is_leaving(state: &State, task: &Task) -> bool {
    let replaces = |other: &Task| {
        other.meta.created_at > task.meta.created_at && other.node.is_some() && !other.status.state.is_terminal()
    };
    !task.is_live() || state.tasks_in_slot(task.service, task.slot_key()).any(replaces)
}
