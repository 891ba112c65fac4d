//! Drives a rolling update: decides how many tasks may be replaced now, and when the update has completed or failed.
//! Progress is derived from the tasks alone, so a new leader resumes where the old one stopped.

use std::time::Duration;

use model::{
    ContainerPhase, ContainerSpec, ContainerStatus, ErrorText, FailureAction, Health, NodeState, ReleaseStatus,
    Service, SlotKey, Task, TaskState, Timestamp, UpdateConfig, UpdateState, UpdateStatus,
};

use super::Plan;
use super::dependencies::DependencyStatus;
use super::slots::{DesiredSlots, Slot};
use super::task::{is_available, is_complete, is_retried_by_update, may_run};
use crate::scheduling::scheduler;
use crate::scheduling::timing::Timing;
use crate::state::{Command, State};

/// The denominator of `max_failure_ratio`, which is in parts per million.
const RATIO_SCALE: u128 = 1_000_000;
/// The longest time by which restarts extend the probation of a task.
const MAX_EXTRA_PROBATION: Duration = Duration::from_secs(60);

/// The number of further slots whose update may begin now.
#[derive(Debug, Clone, Copy)]
pub struct Turns {
    available: usize,
    /// Slots that are down do not queue behind replacements that may be waiting for them to come back.
    unavailable: usize,
}

impl Turns {
    pub const NONE: Self = Self { available: 0, unavailable: 0 };
    const UNLIMITED: Self = Self { available: usize::MAX, unavailable: usize::MAX };

    /// Gives `slot` a turn. Returns `false` if none is left.
    pub fn take(&mut self, slot: &Slot<'_>) -> bool {
        let left = if slot.is_available { self.available } else { self.unavailable };
        if left > 0 {
            self.available = self.available.saturating_sub(1);
            self.unavailable = self.unavailable.saturating_sub(1);
        }
        left > 0
    }
}

/// Returns the update or rollback that is replacing the service's replicas now.
pub fn running(service: &Service) -> Option<&UpdateStatus> {
    service.update.as_ref().filter(|update| update.state.is_in_progress() && !service.is_in_canary())
}

/// Returns whether an update replaces every task even if none of the new ones works, as `continue` does on Swarm.
pub fn is_forced(service: &Service) -> bool {
    service.active_config().failure_action == FailureAction::Continue && service.spec.min_available == Some(0)
}

/// Returns whether updates begin with the highest slot. Scaling down does so too for these services, and so keeps the
/// replicas that a failing update has not reached.
pub fn goes_downwards(service: &Service) -> bool {
    !service.spec.mode.is_global() && !service.has_interchangeable_replicas(&service.spec)
}

/// Advances the service's update and returns how many slots may be updated now, or `None` if its status changes first.
pub fn advance(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    dependencies: &DependencyStatus,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Turns> {
    let Some(update) = running(service) else {
        if let Some(update) = service.update.as_ref().filter(|_| has_recovered(service, slots, now, plan)) {
            plan.commands.push(complete(service, update, now));
            return None;
        }
        // Outdated tasks that appear late, such as on a returning node, are limited only by the availability budget.
        return Some(if service.is_paused() || service.has_new_target() { Turns::NONE } else { Turns::UNLIMITED });
    };
    if let Some(reason) = failure(service, slots, dependencies) {
        plan.commands.push(fail(state, service, update, reason));
        return None;
    }

    if service.changes_only_traffic() && dependencies.is_met() {
        plan.commands.push(complete(service, update, now));
        return None;
    }

    let has_outdated = slots.iter().any(|slot| slot.is_outdated(service));
    let awaits_proof = has_outdated && awaits_proof(state, service, now, plan);
    let is_on_trial = |slot: &Slot<'_>| awaits_proof && slot.is_available && slot.current.is_some();
    let mut busy =
        Vec::from_iter(slots.iter().filter(|slot| is_in_progress(service, slot, now, plan) || is_on_trial(slot)));
    let is_replaced = busy.is_empty() && !has_outdated;
    // Without replicas, only its dependencies can prove a target.
    let is_proven =
        dependencies.is_met() && !is_unproven(state, service, slots, now, plan) || !service.has_new_target();
    if is_replaced && is_proven && is_monitored(service, slots, update, now, plan) {
        plan.commands.push(complete(service, update, now));
        return None;
    }

    let is_staged = |slot: &Slot<'_>| slot.is_available && !slot.current.is_some_and(may_run);
    let claimed = busy.iter().filter(|slot| !is_staged(slot)).count();

    // A replica that fits on no node takes no turn.
    let fits = |task: &Task| task.node.is_some() || scheduler::check_fit(state, task, &[]).is_ok();
    busy.retain(|slot| slot.is_available || slot.has_stopping_task || slot.current.is_none_or(fits));

    // Such replicas start together when their nodes return, so they must not all have an unproven target.
    let started = if awaits_proof { claimed } else { busy.iter().filter(|slot| !is_staged(slot)).count() };

    Some(match service.active_config().parallelism as usize {
        0 => Turns::UNLIMITED,
        limit => Turns { available: limit.saturating_sub(busy.len()), unavailable: limit.saturating_sub(started) },
    })
}

/// Returns the reason why the running update has failed, if it has.
fn failure(service: &Service, slots: &[Slot<'_>], dependencies: &DependencyStatus) -> Option<ErrorText> {
    let config = service.active_config();
    if config.failure_action == FailureAction::Continue {
        return None;
    }

    let counts = |slot: &&Slot<'_>| has_failed(service, slot) && tolerated_task(service, slot).is_none();
    let failed = Vec::from_iter(slots.iter().filter(counts).filter_map(|slot| slot.current));
    match dependencies {
        _ if let Some(reason) = excess_failure(&config, &failed, slots.len()) => Some(reason),
        DependencyStatus::Failed(reason) if !slots.is_empty() || service.has_new_target() => Some(reason.clone()),
        _ => None,
    }
}

/// Describes the first of the `failed` tasks, if they are a larger part of `replicas` than `config` tolerates.
pub fn excess_failure(config: &UpdateConfig, failed: &[&Task], replicas: usize) -> Option<ErrorText> {
    let tolerated = u128::from(config.max_failure_ratio) * replicas as u128;
    let task = failed.first().filter(|_| failed.len() as u128 * RATIO_SCALE > tolerated)?;
    Some(failure_reason(task).quote(|reason| format!("failure or early termination of task {}: {reason}", task.id)))
}

/// Returns whether all replicas of a paused update work on the target after all, as after a single crash.
fn has_recovered(service: &Service, slots: &[Slot<'_>], now: Timestamp, plan: &mut Plan) -> bool {
    let is_ready = |slot: &Slot<'_>| slot.old.is_empty() && slot.is_available;
    let mut tasks = slots.iter().filter_map(|slot| slot.current);

    service.is_paused()
        && !service.is_in_canary()
        && !slots.is_empty()
        && slots.iter().all(is_ready)
        && tasks.all(|task| has_stayed_up(service, task, now, plan))
}

/// Returns whether a task that is ready has been so for the monitoring period, and for longer than its failed runs.
pub fn has_stayed_up(service: &Service, task: &Task, now: Timestamp, plan: &mut Plan) -> bool {
    has_served(task, probation_period(service, task).max(service.active_config().monitor), now, plan)
}

/// Returns whether the update must not move past its first replicas yet. A start on a volume cannot be undone, so a
/// release that crashes must not reach all copies of the data.
pub fn awaits_proof(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) -> bool {
    let is_guarded = running(service).is_some() && is_irreversible(service) && !is_forced(service);
    is_guarded && !has_worked(state, service, now, plan)
}

/// Returns whether the replicas that the target takes go back only with a rollback.
pub fn is_irreversible(service: &Service) -> bool {
    service.earlier_stable().is_some_and(|it| service.shares_storage_between(&it.spec, it.spec_version, &service.spec))
}

/// Returns whether a task shows that the newest revision works.
fn has_worked(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) -> bool {
    let mut serving = state.replicas_of(service, service.spec_version).filter(|task| is_available(state, task));
    serving.any(|task| has_served(task, proof_period(state, service, task), now, plan))
}

fn has_served(task: &Task, period: Duration, now: Timestamp, plan: &mut Plan) -> bool {
    period.is_zero() || plan.has_elapsed(task.meta.updated_at, period, now)
}

/// Returns how long the task must serve after its last report to show that its revision works.
fn proof_period(state: &State, service: &Service, task: &Task) -> Duration {
    let monitor = service.active_config().monitor;
    let probation = probation_period(service, task);
    if !is_irreversible(service) || monitor.is_zero() {
        return probation;
    }

    // A node that is cut off reports no crash either, and looks ready until it has missed its heartbeats.
    probation.max(monitor).saturating_add(Timing::of(state).heartbeat_timeout)
}

/// Returns how long the task must serve after its last report to show that it stays up.
fn probation_period(service: &Service, task: &Task) -> Duration {
    let config = service.active_config();
    if task.failed_attempts > 0 {
        config.monitor.saturating_add(MAX_EXTRA_PROBATION).max(config.delay)
    } else if task.status.restart_count() > 0 {
        // This run must outlast those that failed.
        let earlier_runs = task.meta.updated_at.since(task.meta.created_at);
        config.monitor.saturating_add(earlier_runs.min(MAX_EXTRA_PROBATION)).max(config.delay)
    } else if has_passed_checks(task) {
        Duration::ZERO
    } else {
        config.monitor
    }
}

/// Returns the slot's current task if the running update has created it.
fn new_task<'a>(service: &Service, slot: &Slot<'a>) -> Option<&'a Task> {
    let update = running(service)?;
    slot.current.filter(|task| task.meta.created_at >= update.started_at)
}

/// Returns the slot's new task if the update waits for it through its restarts. One that has ended is a failure.
pub fn tolerated_task<'a>(service: &Service, slot: &Slot<'a>) -> Option<&'a Task> {
    let task = new_task(service, slot).filter(|task| !task.status.state.is_terminal())?;
    (service.active_config().tolerate_restarts && !is_forced(service)).then_some(task)
}

/// Returns whether the slot's new task has yet to show that it stays up. If restarts are tolerated, only this keeps a
/// release that crashes from replacing one replica after another.
pub fn is_on_probation(service: &Service, slot: &Slot<'_>, now: Timestamp, plan: &mut Plan) -> bool {
    let Some(task) = tolerated_task(service, slot) else { return false };
    !has_arrived(service, slot) || !has_served(task, probation_period(service, task), now, plan)
}

/// Returns whether checks have shown that the task's main container and all its sidecars work. With only a liveness
/// probe, a container is healthy from the start.
fn has_passed_checks(task: &Task) -> bool {
    let has_passed = |spec: &ContainerSpec, status: Option<&ContainerStatus>| {
        !spec.probes.keys().eq([&model::ProbeKind::Liveness]) && status.is_some_and(|it| it.health == Health::Healthy)
    };

    has_passed(&task.spec.container, task.status.container.as_ref())
        && task.spec.group.sidecars().all(|it| has_passed(&it.container, task.status.members.get(&it.name)))
}

fn has_arrived(service: &Service, slot: &Slot<'_>) -> bool {
    slot.current.is_some_and(|task| slot.is_available && task.status.is_serving() || is_complete(service, task))
}

/// Returns whether a task created by the running update has failed. A task that replaces a failed attempt counts as
/// failed until it is serving or has completed.
pub fn has_failed(service: &Service, slot: &Slot<'_>) -> bool {
    new_task(service, slot)
        .is_some_and(|task| slot.is_failing || task.failed_attempts > 0 && !has_arrived(service, slot))
}

/// Returns whether the slot's new task has failed, and has not worked for the monitoring period since.
pub fn is_broken(service: &Service, slot: &Slot<'_>, now: Timestamp, plan: &mut Plan) -> bool {
    let is_steady = |task: &Task| plan.has_elapsed(task.meta.updated_at, service.active_config().monitor, now);
    has_failed(service, slot) && !(has_arrived(service, slot) && slot.current.is_some_and(is_steady))
}

/// Returns whether the update has no working task to show, because all of them have failed, or all nodes of a global
/// service are down, or are paused and keep an old task.
pub fn is_unproven(state: &State, service: &Service, slots: &[Slot<'_>], now: Timestamp, plan: &mut Plan) -> bool {
    let awaits_node = || {
        let desired = DesiredSlots::new(state, service);
        let is_old = |task: &Task| task.is_live() && task.spec_version != service.spec_version;
        state.nodes.values().any(|node| {
            let key = SlotKey::Node(node.id);
            desired.keeps(key) && (node.state != NodeState::Ready || state.tasks_in_slot(service.id, key).any(is_old))
        })
    };

    !is_forced(service)
        && slots.iter().all(|slot| is_broken(service, slot, now, plan))
        && (!slots.is_empty() || awaits_node())
}

/// Returns whether the slot's update has begun, and has neither succeeded nor failed.
pub fn is_unfinished(service: &Service, slot: &Slot<'_>) -> bool {
    let Some(task) = slot.current else { return !slot.is_outdated(service) };
    // A rollback leaves the tasks that it did not create to the restart policy.
    let must_arrive = service.has_new_target() || new_task(service, slot).is_some();
    let is_pending = !slot.old.is_empty() || must_arrive && !has_arrived(service, slot);
    let must_stop_old = !slot.old.is_empty() && is_forced(service);
    is_retried_by_update(service, task) || must_stop_old || is_pending && !has_failed(service, slot)
}

/// Returns whether the slot counts against the update's parallelism, which it does until the update's delay is over.
pub fn is_in_progress(service: &Service, slot: &Slot<'_>, now: Timestamp, plan: &mut Plan) -> bool {
    let first_attempt = new_task(service, slot).filter(|task| task.failed_attempts == 0 && !slot.is_failing);
    is_unfinished(service, slot)
        || is_on_probation(service, slot, now, plan)
        || first_attempt.is_some_and(|task| !plan.has_elapsed(task.meta.updated_at, service.active_config().delay, now))
}

/// Describes why a task failed. `explain::failure` reads these words, and those of [`excess_failure`].
pub fn failure_reason(task: &Task) -> ErrorText {
    task.status.error.clone().or_else(|| member_failure(task)).unwrap_or_else(|| match &task.status.container {
        Some(container) if container.oom_killed => "it ran out of memory and was killed (OOM)".into(),
        Some(container) if container.health == Health::Unhealthy && !task.spec.container.probes.is_empty() => {
            "its startup or liveness probe failed".into()
        }
        Some(container) if container.health == Health::Unhealthy => "its health check failed".into(),
        _ if task.status.state == TaskState::Complete => {
            "it exited with code 0 (a service that should end needs `mode: replicated-job`)".into()
        }
        Some(container) if container.exit_code.is_some() => {
            ErrorText::public(format!("it exited with code {}", container.exit_code.unwrap_or_default()))
        }
        _ if task.failed_attempts > 0 && !task.status.state.is_terminal() => {
            "it replaces a task that has failed, and does not serve yet".into()
        }
        _ => ErrorText::public(format!("it is {}", task.status.state)),
    })
}

fn member_failure(task: &Task) -> Option<ErrorText> {
    let (member, status) = task.failing_member()?;
    let what = match status.exit_code {
        _ if status.oom_killed => "ran out of memory and was killed (OOM)".to_owned(),
        _ if status.health == Health::Unhealthy => "failed its health check".to_owned(),
        Some(code) if code != 0 || status.phase == ContainerPhase::Restarting => {
            format!("exited with code {code}")
        }
        _ => "had to be restarted".to_owned(),
    };
    Some(ErrorText::public(format!("its {} {what}", member.describe())))
}

/// Returns the command that stores the status of the service's update.
pub fn set_status(service: &Service, status: UpdateStatus) -> Command {
    Command::SetUpdate { service: service.id, status, expected_version: service.meta.version }
}

/// Returns the command that applies the failure action: a rollback if one is wanted and possible, or else a pause.
/// A release that can be rolled back as a whole sees the pause, and does that next.
pub fn fail(state: &State, service: &Service, update: &UpdateStatus, reason: ErrorText) -> Command {
    let rolls_back = service.active_config().failure_action == FailureAction::Rollback
        && !update.state.is_rollback()
        && service.previous_spec().is_some()
        // An older migration must not run again.
        && !state.is_one_off(service)
        && !decides_for(state, service);
    if rolls_back {
        return Command::RollbackService {
            service: service.id,
            failed: Some(reason),
            expected_version: service.meta.version,
        };
    }

    let (state, what) = if update.state.is_rollback() {
        (UpdateState::RollbackPaused, "rollback")
    } else {
        (UpdateState::Paused, "update")
    };
    let message = reason.quote(|reason| format!("{what} paused due to {reason}"));
    set_status(service, UpdateStatus { state, message, reason: Some(reason), ..update.clone() })
}

/// Returns the command that completes the update, with which the target becomes stable.
pub fn complete(service: &Service, update: &UpdateStatus, now: Timestamp) -> Command {
    // Keep the cause of a rollback, which a client may have had no time to see.
    let reason = update.reason.clone().filter(|_| update.state.is_rollback());
    let (state, message) = if update.state.is_rollback() {
        let cause = reason.as_ref().map(|reason| reason.quote(|reason| format!(": {reason}"))).unwrap_or_default();
        (UpdateState::RollbackCompleted, cause.quote(|cause| format!("rollback completed{cause}")))
    } else {
        (UpdateState::Completed, "update completed".into())
    };
    set_status(service, UpdateStatus { state, completed_at: now, message, reason, ..update.clone() })
}

/// Returns whether the monitoring period has passed. Failed tasks and their replacements are not monitored.
fn is_monitored(service: &Service, slots: &[Slot<'_>], update: &UpdateStatus, now: Timestamp, plan: &mut Plan) -> bool {
    let new = slots.iter().filter(|slot| !slot.is_failing).filter_map(|slot| new_task(service, slot));
    let mut times = new.filter(|task| task.failed_attempts == 0).map(|task| task.meta.updated_at).peekable();
    match times.peek() {
        Some(_) => plan.has_elapsed(super::latest(times, now), service.active_config().monitor, now),
        None => plan.has_elapsed(update.started_at, Duration::ZERO, now),
    }
}

/// Returns whether the managers will roll the whole stack back if the service fails now.
pub fn decides_for(state: &State, service: &Service) -> bool {
    state.running_release_of(service).is_some_and(|release| state.last_good_release(&release.stack).is_some())
}

/// Returns whether the release of the service has failed, and waits for its nodes before it is rolled back.
pub fn is_failing(state: &State, service: &Service) -> bool {
    let newest = service.spec.stack.as_ref().and_then(|member| state.newest_release(&member.stack));
    newest.is_some_and(|release| release.status == ReleaseStatus::Running && release.failure.is_some())
}
