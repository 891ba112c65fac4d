//! Reconciles the job of a one-off task: creates the task, never replaces it, and finally removes the job.

use std::time::Duration;

use model::{Service, SlotKey, Task, TaskState, Timestamp};

use super::Plan;
use super::task::{create, is_terminated, new_task, set_desired};
use crate::state::{Command, IdSource, State};

/// How long a task may wait for a node. A command must not surprise its user by starting days later.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a client may take to attach, or to read the result.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the logs and the exit code of a detached task stay available.
const RESULT_LIFETIME: Duration = Duration::from_secs(3600);

/// Reconciles one such job.
pub fn reconcile(state: &State, job: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let desired = if job.create_only { TaskState::Ready } else { TaskState::Running };
    let withdraw = Command::WithdrawService { service: job.id, expected_version: job.meta.version };

    let command = match state.tasks_of(job.id).next() {
        None if job.has_started() => withdraw,
        None => create(job, new_task(state, job, SlotKey::Slot(1), ids, now, desired, plan)),
        Some(task) if has_expired(job, task, now, plan) => withdraw,
        Some(task) if task.desired < desired && !is_terminated(task) => set_desired(task, desired),
        Some(_) => return,
    };
    plan.commands.push(command);
}

fn has_expired(job: &Service, task: &Task, now: Timestamp, plan: &mut Plan) -> bool {
    let limit = if is_terminated(task) {
        if job.spec.container.needs_client() { CLIENT_TIMEOUT } else { RESULT_LIFETIME }
    } else if task.node.is_none() {
        PLACEMENT_TIMEOUT
    } else if job.create_only && task.status.state == TaskState::Ready {
        CLIENT_TIMEOUT
    } else {
        return false;
    };
    plan.has_elapsed(task.meta.updated_at, limit, now)
}
