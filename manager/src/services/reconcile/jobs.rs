//! Reconciles jobs, whose tasks run to completion. Changing a job's spec runs the job again from the start.

use std::collections::BTreeMap;

use model::{ErrorText, Service, ServiceMode, SlotKey, Task, TaskState, Timestamp, UpdateState, UpdateStatus};

use super::restart::replacement_delay;
use super::slots::DesiredSlots;
use super::task::{
    create, is_earlier_migration, is_on_drained_node, may_run, must_evict, new_task, reconcile_task, remove, shut_down,
};
use super::{Plan, progress, update};
use crate::state::{IdSource, State};

/// Reconciles one job.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let desired = DesiredSlots::new(state, service);
    let mut current: BTreeMap<SlotKey, &Task> = BTreeMap::new();
    let mut migration = None;
    for task in state.tasks_of(service.id) {
        let done = task.status.state == TaskState::Complete;
        // The slot returns when the node of a global job is eligible again, or when a suspended Job resumes.
        let stays = done && (task.pinned_node.is_some() || service.spec.job_digest().is_some());
        if is_earlier_migration(state, service, task) {
            migration = Some(task);
        } else if !(stays || desired.keeps(task.slot_key())) {
            plan.commands.extend((task.desired < TaskState::Remove).then(|| remove(task)));
        } else if task.is_live() && (task.spec_version != service.spec_version || must_move(state, service, task)) {
            plan.commands.push(shut_down(task));
        } else if task.is_live() {
            current.insert(task.slot_key(), task);
        }
    }

    // Two revisions of a job never overlap.
    track_wait(state, service, migration.map(|task| progress::migration_reason(state, task)), now, plan);
    let is_earlier = |task: &Task| task.spec_version != service.spec_version && may_run(task);
    if service.is_paused() || state.tasks_of(service.id).any(is_earlier) {
        return;
    }

    for task in current.values() {
        reconcile_task(state, service, task, now, ids, plan);
    }
    // A task that will be retried keeps its share of the concurrency limit.
    let is_active = |task: &Task| !task.status.state.is_terminal() || replacement_delay(state, service, task).is_some();
    let active = current.values().filter(|task| is_active(task)).count();
    fill(state, service, desired.iter().filter(|slot| !current.contains_key(slot)), active, now, ids, plan);
}

/// Creates tasks in the `free` slots of a job that has `active` tasks, up to its concurrency limit.
pub(super) fn fill(
    state: &State,
    service: &Service,
    free: impl Iterator<Item = SlotKey>,
    active: usize,
    now: Timestamp,
    ids: &mut IdSource,
    plan: &mut Plan,
) {
    let limit = match service.spec.mode {
        // A scheduled run must end.
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent.max(service.is_scheduled().into()) as usize,
        _ => usize::MAX,
    };

    for slot in free.take(limit.saturating_sub(active)) {
        if plan.is_full() {
            return;
        }
        let task = new_task(state, service, slot, ids, now, TaskState::Running, plan);
        plan.commands.push(create(service, task));
    }
}

/// Shows the wait for the migration of an earlier deployment as an update, which fails at its progress deadline.
fn track_wait(state: &State, service: &Service, reason: Option<String>, now: Timestamp, plan: &mut Plan) {
    let deadline = service.active_config().progress_deadline;
    let command = match (reason, update::running(service)) {
        (Some(reason), None) if !service.is_paused() => {
            let status = UpdateStatus::started(UpdateState::Updating, now).with_reason(ErrorText::public(reason));
            update::set_status(service, status)
        }
        (Some(reason), Some(status)) if plan.has_elapsed(status.started_at, deadline, now) => {
            update::fail(state, service, status, progress::deadline_reason(service, &reason))
        }
        (None, Some(status)) => update::complete(service, status, now),
        _ => return,
    };
    plan.commands.push(command);
}

/// Returns whether the task must be stopped and run again on another node. As in Swarm, a drain lets the first attempt
/// of a replicated job finish.
fn must_move(state: &State, service: &Service, task: &Task) -> bool {
    let is_first_attempt = task.status.container.as_ref().is_none_or(|container| container.restart_count == 0);
    let may_finish = service.spec.runs_at_most_once() || is_first_attempt && is_on_drained_node(state, service, task);
    must_evict(state, service, task) && !(may_finish && task.desired == TaskState::Running)
}

/// Returns how many tasks of the job's current iteration have succeeded.
pub fn completed(state: &State, service: &Service) -> usize {
    let done = |task: &&Task| task.spec_version == service.spec_version && task.status.state == TaskState::Complete;
    state.tasks_of(service.id).filter(done).count()
}
