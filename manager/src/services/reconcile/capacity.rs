//! Finds the tasks whose reservations a node can no longer honour, for example after a GPU was removed.

use model::{Node, NodeState, Reservations, Task};

use crate::state::State;

/// Returns whether the task's reservations exceed what the older tasks on `node` leave available.
pub fn is_exceeded_by(state: &State, node: &Node, task: &Task) -> bool {
    // A node that has not connected yet has not described its resources.
    let Some(wanted) = scheduled_reservations(task).filter(|_| node.state == NodeState::Ready) else { return false };
    let load = state.load_of(node.id);
    let total = &node.description;
    if wanted.generic.is_empty() && load.nano_cpus <= total.nano_cpus.into() && load.memory <= total.memory.into() {
        return false;
    }

    let age = |task: &Task| (task.meta.created_at, task.id);
    let mut older: Vec<&Task> = state.tasks_on(node.id).map(AsRef::as_ref).filter(|it| age(it) < age(task)).collect();
    older.sort_by_key(|task| age(task));
    let total = Reservations { nano_cpus: total.nano_cpus, memory: total.memory, generic: total.generic.clone() };
    let reserved = older.into_iter().filter_map(scheduled_reservations);
    subtract(&reserved.fold(total, |free, other| subtract(&free, &other).unwrap_or(free)), &wanted).is_none()
}

/// Returns the reservations of an active task. A task that a user restarted in place was not placed by the scheduler,
/// so it neither evicts others nor is evicted.
fn scheduled_reservations(task: &Task) -> Option<Reservations> {
    let is_active = task.is_live() && !task.status.state.is_terminal() && task.predecessor.is_none();
    task.reservations().filter(|reserved| is_active && *reserved != Reservations::default())
}

/// Returns what remains of `free`, or `None` if it does not cover `wanted`.
fn subtract(free: &Reservations, wanted: &Reservations) -> Option<Reservations> {
    let mut left = free.clone();
    left.nano_cpus = left.nano_cpus.checked_sub(wanted.nano_cpus)?;
    left.memory = left.memory.checked_sub(wanted.memory)?;
    for (kind, count) in &wanted.generic {
        let available = left.generic.entry(kind.clone()).or_default();
        *available = available.checked_sub(*count)?;
    }
    Some(left)
}
