//! Drives a rolling update: decides how many tasks may be replaced now, and when the update has completed or failed.
//! Progress is derived from the tasks alone, so a new leader resumes where the old one stopped.

use std::time::Duration;

use model::{FailureAction, Health, Service, Task, TaskState, Timestamp, UpdateConfig, UpdateState, UpdateStatus};

use super::dependencies::DependencyStatus;
use super::rolling::{Slot, is_complete};
use super::task::is_retried_by_update;
use super::{Plan, time_after};
use crate::state::{Command, State};

/// The number of additional tasks that may be replaced now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateBudget(pub usize);

impl UpdateBudget {
    /// Uses one unit of the budget. Returns `false` if none is left.
    pub fn try_take(&mut self) -> bool {
        let some = self.0 > 0;
        self.0 = self.0.saturating_sub(1);
        some
    }
}

/// The denominator of `max_failure_ratio`, which is in parts per million.
const RATIO_SCALE: u128 = 1_000_000;

/// Returns the rollback configuration during a rollback, and the update configuration otherwise.
pub fn active_config(service: &Service) -> UpdateConfig {
    let is_rollback = service.update.as_ref().is_some_and(|update| update.state.is_rollback());
    let config = if is_rollback { service.spec.rollback } else { service.spec.update };
    let mut config = config.unwrap_or_default();
    // A service with canaries can run two versions in parallel, so it never needs to give up capacity.
    if service.spec.canary().is_some() {
        config.order = model::UpdateOrder::StartFirst;
    }
    // The node would hold the new task back until the old one has stopped.
    if service.spec.has_exclusive_volume() {
        config.order = model::UpdateOrder::StopFirst;
    }
    config
}

/// Returns whether the update should stop old tasks even if their replacements have failed.
pub fn continues_on_failure(service: &Service) -> bool {
    let settled = service
        .update
        .as_ref()
        .is_none_or(|update| matches!(update.state, UpdateState::Completed | UpdateState::RollbackCompleted));
    settled || active_config(service).failure_action == FailureAction::Continue
}

/// Advances the service's update and returns how many tasks may be replaced now. Returns `None` if the service is being
/// rolled back instead.
pub fn advance(
    service: &Service,
    slots: &[Slot<'_>],
    dependencies: &DependencyStatus,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<UpdateBudget> {
    let update = match &service.update {
        Some(update) if update.state.is_in_progress() => update,
        Some(update) if update.state.is_paused() => return Some(UpdateBudget(0)),
        // No update is in progress. Outdated tasks that appear late, such as on a returning node, are replaced without
        // a limit.
        _ => return Some(UpdateBudget(usize::MAX)),
    };
    let config = active_config(service);
    let failed: Vec<&Task> =
        slots.iter().filter_map(|slot| slot.current.filter(|task| has_failed(slot, task, update))).collect();
    let share = failed.len() as u128 * RATIO_SCALE;
    let tolerated = u128::from(config.max_failure_ratio) * slots.len() as u128;
    if let Some(first) =
        failed.first().filter(|_| share > tolerated && config.failure_action != FailureAction::Continue)
    {
        let reason = format!("failure or early termination of task {}: {}", first.id, failure_reason(first));
        return fail(service, update, config, reason, plan);
    }
    let waits = |slot: &Slot<'_>| slot.current.is_some_and(|task| task.desired < TaskState::Running);
    if let DependencyStatus::Failed(reason) = dependencies
        && config.failure_action != FailureAction::Continue
        && slots.iter().any(|slot| slot.is_outdated(service) || waits(slot))
    {
        return fail(service, update, config, reason.clone(), plan);
    }
    let busy = slots.iter().filter(|slot| is_in_progress(service, slot, update, config, now, plan)).count();
    let has_outdated = slots.iter().any(|slot| slot.is_outdated(service));
    if busy == 0 && !has_outdated {
        finish(service, slots, update, config, now, plan);
    }
    let limit = if config.parallelism == 0 { usize::MAX } else { config.parallelism as usize };
    Some(UpdateBudget(limit.saturating_sub(busy)))
}

/// Returns whether a task created by this update has failed. A task that replaces a failed attempt counts as failed
/// until it is serving or has completed.
pub fn has_failed(slot: &Slot<'_>, task: &Task, update: &UpdateStatus) -> bool {
    let is_new = task.meta.created_at >= update.started_at;
    is_new && (slot.is_failing || task.failed_attempts > 0 && !task.status.is_serving() && !is_complete(task))
}

/// Returns whether the task has failed, restarted or become unhealthy.
///
/// If other services wait for the task to complete, as with a migration, a restart alone is not a failure as long as
/// the restart policy limits the number of attempts.
pub fn is_failing(state: &State, service: &Service, task: &Task) -> bool {
    let container = task.status.container.as_ref();
    let is_unstable =
        container.is_some_and(|container| container.restart_count > 0 || container.health == Health::Unhealthy);
    let ended = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let restarts = container.map_or(0, |container| container.restart_count);
    let may_restart =
        || !task.spec.container.restart.may_restart_forever(restarts) && state.has_completion_dependents(service);
    ended || is_unstable && !task.intent.stopped && !may_restart()
}

/// Returns whether the slot's replacement is in progress, and so counts against the update's parallelism.
pub fn is_in_progress(
    service: &Service,
    slot: &Slot<'_>,
    update: &UpdateStatus,
    config: UpdateConfig,
    now: Timestamp,
    plan: &mut Plan,
) -> bool {
    // An empty slot is about to get a new task.
    let Some(task) = slot.current else { return slot.old.is_empty() };
    if is_retried_by_update(service, task) {
        return true;
    }
    // Failed tasks and their retries must not block the update forever.
    if slot.is_failing || task.failed_attempts > 0 && slot.old.is_empty() {
        return false;
    }
    let settled =
        task.status.is_serving() || is_complete(task) || task.intent.stopped && task.status.state >= TaskState::Ready;
    // Tasks from before this update are left to the restart policy.
    let is_new = task.meta.created_at >= update.started_at;
    if !slot.old.is_empty() || is_new && !settled {
        return true;
    }
    let until = time_after(task.meta.updated_at, config.delay, now, plan.limits.clock_stable_since);
    if is_new && until > now {
        plan.wake(until);
        return true;
    }
    false
}

/// Describes why a task failed.
pub fn failure_reason(task: &Task) -> String {
    task.status.error.clone().unwrap_or_else(|| match &task.status.container {
        Some(container) if container.health == Health::Unhealthy => "its health check failed".into(),
        Some(container) if container.exit_code.is_some() => {
            format!("it exited with code {}", container.exit_code.unwrap_or_default())
        }
        _ => format!("it is {}", task.status.state),
    })
}

fn fail(
    service: &Service,
    update: &UpdateStatus,
    config: UpdateConfig,
    reason: String,
    plan: &mut Plan,
) -> Option<UpdateBudget> {
    let expected_version = service.meta.version;
    if config.failure_action == FailureAction::Rollback && !update.state.is_rollback() && service.previous.is_some() {
        plan.commands.push(Command::RollbackService { service: service.id, failed: Some(reason), expected_version });
        return None;
    }
    let (state, what) = match update.state.is_rollback() {
        true => (UpdateState::RollbackPaused, "rollback"),
        false => (UpdateState::Paused, "update"),
    };
    let status = UpdateStatus { state, message: format!("{what} paused due to {reason}"), ..update.clone() };
    plan.commands.push(Command::SetUpdate { service: service.id, status, expected_version });
    Some(UpdateBudget(0))
}

/// Completes the update once all tasks are replaced and the monitoring period has passed. Tasks that replace a failed
/// attempt are not monitored.
fn finish(
    service: &Service,
    slots: &[Slot<'_>],
    update: &UpdateStatus,
    config: UpdateConfig,
    now: Timestamp,
    plan: &mut Plan,
) {
    let is_watched = |task: &&Task| task.meta.created_at >= update.started_at && task.failed_attempts == 0;
    let last = slots.iter().filter_map(|slot| slot.current).filter(is_watched).map(|task| task.meta.updated_at).max();
    let (last, watched) = last.map_or((update.started_at, Duration::ZERO), |last| (last, config.monitor));
    let until = time_after(last, watched, now, plan.limits.clock_stable_since);
    if until > now {
        plan.wake(until);
        return;
    }
    let (state, message) = match update.state.is_rollback() {
        true => (UpdateState::RollbackCompleted, "rollback completed"),
        false => (UpdateState::Completed, "update completed"),
    };
    let status = UpdateStatus { state, completed_at: now, message: message.into(), ..update.clone() };
    plan.commands.push(Command::SetUpdate { service: service.id, status, expected_version: service.meta.version });
}
