//! Judges the first revision of a service. It is stable from the start, and so has no rollout that would.

use std::time::Duration;

use model::{ContainerPhase, ErrorText, FailureAction, Service, SlotKey, Task, TaskState, Timestamp};

use super::dependencies::{self, DependencyStatus};
use super::slots::DesiredSlots;
use super::task::{has_failed_before, is_available, is_failing, progressed_at};
use super::{Plan, latest, progress, update};
use crate::state::{Command, State};

/// The number of crashes with which a task fails the first release of its stack.
const CRASHES_MAX: u32 = 3;
/// How long after its start a neighbour may still be the reason for those crashes.
const NEIGHBOUR_WARM_UP: Duration = Duration::from_secs(30);

/// Records the success of a new service, once all its replicas have been ready for the monitoring period.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) {
    if !service.is_new || service.has_new_target() || service.removing || service.retiring && service.is_paused() {
        return;
    }

    let is_ready = |task: &&Task| {
        let has_completed = task.is_live() && task.status.state == TaskState::Complete;
        task.spec_version == service.spec_version && (has_completed || is_available(state, task))
    };
    let ready_task = |key: SlotKey| state.tasks_in_slot(service.id, key).find(is_ready);

    // A large service starts its slots in order, so the last one usually gives the answer.
    let desired = DesiredSlots::new(state, service);
    if desired.iter().last().is_some_and(|key| ready_task(key).is_none()) {
        return;
    }
    let Some(tasks) = desired.iter().map(ready_task).collect::<Option<Vec<_>>>() else { return };

    let has_succeeded = if tasks.is_empty() {
        plan.may_start(state, service)
    } else {
        tasks
            .iter()
            .all(|task| task.status.state == TaskState::Complete || update::has_stayed_up(service, task, now, plan))
    };
    if has_succeeded {
        plan.commands.push(Command::RecordFirstSuccess { service: service.id, expected_version: service.meta.version });
    }
}

/// Returns why a task of the new service has failed, if more have than it tolerates.
pub fn task_failure(state: &State, service: &Service) -> Option<ErrorText> {
    let config = service.active_config();
    let has_failed = |task: &&Task| {
        let is_tolerated = config.tolerate_restarts && !task.status.state.is_terminal();
        !is_tolerated && (is_failing(state, service, task) || task.failed_attempts > 0 && !task.status.is_serving())
    };

    let replicas = Vec::from_iter(state.replicas_of(service, service.spec_version));
    let failed = Vec::from_iter(replicas.iter().copied().filter(has_failed));
    update::excess_failure(&config, &failed, replicas.len())
        .filter(|_| config.failure_action != FailureAction::Continue)
}

/// Returns why a task of a stack's first release keeps crashing. With nothing to return to, it may restart until the
/// other services are up.
pub fn crash_loop(state: &State, service: &Service, stack: &str) -> Option<ErrorText> {
    let config = service.active_config();
    let is_looping = |task: &&Task| {
        task.status.containers().any(|container| container.phase == ContainerPhase::Restarting)
            && task.status.restart_count().saturating_add(task.failed_attempts) >= CRASHES_MAX
    };

    let replicas = Vec::from_iter(state.replicas_of(service, service.spec_version));
    let mut failed = Vec::from_iter(replicas.iter().copied().filter(is_looping));
    if failed.is_empty() || config.tolerate_restarts || config.failure_action == FailureAction::Continue {
        return None;
    }

    let up_at = neighbours_up_at(state, service, stack)?;
    failed.retain(|task| task.meta.updated_at > up_at);
    update::excess_failure(&config, &failed, replicas.len())
}

/// Returns from when the other services of the stack count as up, or `None` while one is starting or a job runs. Tasks
/// that have failed, or that wait for a node or a dependency, do not count: they may never start.
fn neighbours_up_at(state: &State, service: &Service, stack: &str) -> Option<Timestamp> {
    let is_awaited = |task: &&Task| task.desired == TaskState::Running && task.node.is_some();
    let mut up_at = Timestamp::NEVER;

    for other in state.services_of_stack(stack).filter(|other| other.id != service.id && !other.is_scheduled()) {
        for task in state.tasks_of(other.id).filter(is_awaited) {
            let is_serving = task.status.is_serving() && !state.is_one_off(other);
            if task.status.state == TaskState::Complete || is_serving && !has_failed_before(task) {
                up_at = up_at.max(task.meta.updated_at.plus(NEIGHBOUR_WARM_UP));
            } else if !has_failed_before(task) {
                return None;
            }
        }
    }
    Some(up_at)
}

/// Returns why the new service cannot succeed any more: a dependency has failed, or it has made no progress `since`
/// its release began.
pub fn final_failure(
    state: &State,
    service: &Service,
    since: Timestamp,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<ErrorText> {
    let mut needed = service.needs.keys().filter_map(|id| state.services.get(id));
    let waiting = match dependencies::check_start(state, service) {
        DependencyStatus::Failed(reason) => return Some(reason),
        // Those have their own deadlines.
        DependencyStatus::Waiting(_)
            if needed.any(|it| it.is_new || it.has_unfinished_rollout() || state.is_one_off(it)) =>
        {
            return None;
        }
        DependencyStatus::Waiting(reason) => Some(reason),
        DependencyStatus::Met => None,
    };

    let config = service.active_config();
    let deadline = config.progress_deadline.saturating_add(config.monitor);
    if !plan.has_elapsed(since, deadline, now) {
        return None;
    }

    let replicas = || state.replicas_of(service, service.spec_version);
    let first_attempts = replicas().filter(|task| task.failed_attempts == 0 && task.status.restart_count() == 0);
    let last_progress = latest(first_attempts.map(progressed_at).chain([since]), now);
    plan.has_elapsed(last_progress, deadline, now).then(|| {
        let stalled = replicas().find(|task| !is_available(state, task));
        let blocker = waiting.or_else(|| stalled.map(|task| progress::task_blocker(state, task)));
        progress::deadline_reason(service, blocker.as_deref().unwrap_or("its tasks keep restarting"))
    })
}
