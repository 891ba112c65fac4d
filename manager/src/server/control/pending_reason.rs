//! Explains why tasks are not running yet. Pure.

use std::collections::BTreeMap;

use model::{ErrorText, NodeState, Task, TaskId, TaskState};

use crate::scheduling::scheduler::schedule_some;
use crate::services::reconcile::dependencies::{DependencyStatus, check_start};
use crate::services::reconcile::progress::hold_reason;
use crate::state::State;

/// The reason why a task is not running yet.
#[derive(Debug, PartialEq, Eq)]
pub struct PendingReason {
    pub text: ErrorText,
    /// Whether the task will stay pending until a user intervenes.
    pub is_blocked: bool,
}

/// Adds the reason why `task` waits to the two maps of a response, and returns the bytes of text that it added.
pub fn write(
    task: TaskId,
    reason: &ErrorText,
    waiting: &mut BTreeMap<String, String>,
    public_waiting: &mut BTreeMap<String, String>,
) -> usize {
    waiting.insert(task.to_string(), reason.to_string());
    public_waiting.extend(reason.summary().map(|summary| (task.to_string(), summary.to_owned())));
    reason.len() + reason.summary().map_or(0, str::len)
}

/// Returns whether `task` should run but has not started.
pub fn is_pending(task: &Task) -> bool {
    task.is_live() && task.status.state < TaskState::Starting
}

/// Explains that the status of a replica is stale, because its node is down. A global service ignores such nodes.
pub fn lost(state: &State, task: &Task) -> Option<PendingReason> {
    let is_replica = task.is_live() && task.pinned_node.is_none() && !task.is_compose_container();
    let node = state.nodes.get(&task.node?).filter(|node| node.state == NodeState::Down)?;
    (is_replica && task.status.is_serving())
        .then(|| PendingReason { text: ErrorText::public(format!("node {} is down", node.name())), is_blocked: false })
}

/// Explains why the pending ones among `tasks` have not started. Runs the scheduler for those that have no node.
pub fn explain<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>) -> BTreeMap<TaskId, PendingReason> {
    let state = state.whole();
    let pending = Vec::from_iter(tasks.filter(|task| is_pending(task)));
    let refused = schedule_some(state, pending.iter().copied()).unschedulable;

    let mut dependencies = BTreeMap::new();
    let mut holds = BTreeMap::new();
    let explain = |task: &Task| {
        let service = state.services.get(&task.service)?;
        if let Some(text) = service.describe_quarantine() {
            return Some((task.id, PendingReason { text: ErrorText::public(text), is_blocked: true }));
        }

        let is_held = task.desired < TaskState::Running && task.spec_version == service.spec_version;
        let is_predecessor = |other: &Task| other.id != task.id && other.desired == TaskState::Running;
        let is_staged = || {
            task.desired < TaskState::Running && state.tasks_in_slot(service.id, task.slot_key()).any(is_predecessor)
        };
        let text = match &*dependencies.entry(service.id).or_insert_with(|| check_start(state, service)) {
            DependencyStatus::Waiting(why) if is_held => why,
            DependencyStatus::Failed(why) if is_held => {
                return Some((task.id, PendingReason { text: why.clone(), is_blocked: true }));
            }
            _ if task.node.is_none() => refused.get(&task.id)?,
            _ if is_staged() => holds.entry(service.id).or_insert_with(|| hold_reason(state, service)).as_ref()?,
            _ => return None,
        };
        Some((task.id, PendingReason { text: ErrorText::public(text), is_blocked: false }))
    };
    pending.into_iter().filter_map(explain).collect()
}
