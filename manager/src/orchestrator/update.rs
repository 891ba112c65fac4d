//! Drives a rolling update: decides how many tasks may be replaced now, and when the update has completed or failed.
//! Progress is derived from the tasks alone, so a new leader resumes where the old one stopped.

use std::time::Duration;

use model::{
    ContainerPhase, ContainerSpec, ContainerStatus, ErrorText, FailureAction, Health, NodeState, Repair, Service,
    SlotKey, Task, TaskState, Timestamp, UpdateOrder, UpdateState, UpdateStatus,
};

use super::Plan;
use super::dependencies::DependencyStatus;
use super::slots::{DesiredSlots, Slot};
use super::task::{is_available, is_complete, is_retried_by_update, may_run};
use crate::liveness::Timing;
use crate::state::running::STEADY_AFTER;
use crate::state::{Command, State};

/// The denominator of `max_failure_ratio`, which is in parts per million.
const RATIO_SCALE: u128 = 1_000_000;
/// The longest time by which restarts extend the probation of a task.
const MAX_EXTRA_PROBATION: Duration = Duration::from_secs(60);
/// How long the replicas that were down wait for their turns. They may recover, or the first new one may fail.
const REPAIR_DELAY: Duration = Duration::from_secs(30);

/// The number of further slots whose update may begin now.
#[derive(Debug, Clone, Copy)]
pub struct Turns {
    available: usize,
    /// Slots that are down do not queue behind replacements that may be waiting for them to come back.
    unavailable: usize,
    /// Whether the slots that were down before the update, and still are, need no turn. The updated replicas may be
    /// waiting for them, as for a primary or a quorum (kubernetes/kubernetes#67250).
    repairs: bool,
}

impl Turns {
    pub const NONE: Self = Self { available: 0, unavailable: 0, repairs: false };
    const UNLIMITED: Self = Self { available: usize::MAX, unavailable: usize::MAX, repairs: false };

    /// Gives `slot` a turn. Returns `false` if none is left.
    pub fn take(&mut self, service: &Service, slot: &Slot<'_>) -> bool {
        let left = if slot.is_available { self.available } else { self.unavailable };
        if left > 0 {
            self.available = self.available.saturating_sub(1);
            self.unavailable = self.unavailable.saturating_sub(1);
        }
        left > 0 || self.repairs && needs_repair(service, slot)
    }
}

/// Returns whether the slot was down when the update began, and is down now. A slot that has failed since then says
/// nothing for the candidate, so it stays with the serving revision.
pub fn needs_repair(service: &Service, slot: &Slot<'_>) -> bool {
    let SlotKey::Slot(number) = slot.key else { return false };
    !slot.is_available && running(service).is_some_and(|update| update.repair.down_slots.contains(&number))
}

/// Returns the status without the down slots whose old task has served for a while since, if there are any.
fn without_recovered_slots(
    service: &Service,
    update: &UpdateStatus,
    slots: &[Slot<'_>],
    now: Timestamp,
    plan: &mut Plan,
) -> Option<UpdateStatus> {
    let mut down_slots = update.repair.down_slots.clone();
    for slot in slots.iter().filter(|slot| slot.is_available && slot.is_outdated(service)) {
        if let SlotKey::Slot(number) = slot.key
            && down_slots.contains(&number)
            && slot.live().all(|task| plan.has_elapsed(task.meta.updated_at, STEADY_AFTER, now))
        {
            down_slots.remove(&number);
        }
    }

    let has_recovered = down_slots != update.repair.down_slots;
    has_recovered.then(|| UpdateStatus { repair: Repair { down_slots, ..Repair::default() }, ..update.clone() })
}

/// Returns the update or rollback that is replacing the service's replicas now.
pub fn running(service: &Service) -> Option<&UpdateStatus> {
    service.update.as_ref().filter(|update| update.state.is_in_progress() && service.stable().is_none())
}

/// Returns whether an update replaces every task even if none of the new ones works, as `continue` does on Swarm.
pub fn is_forced(service: &Service) -> bool {
    service.active_config().failure_action == FailureAction::Continue && service.spec.min_available == Some(0)
}

/// Returns whether updates begin with the highest slot. Scaling down does so too for these services, and so keeps the
/// replicas that a failing update has not reached.
pub fn goes_downwards(service: &Service) -> bool {
    !service.spec.mode.is_global() && !service.spec.has_interchangeable_replicas()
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
        // Outdated tasks that appear late, such as on a returning node, are limited only by the availability budget.
        return Some(if service.is_paused() || service.has_candidate() { Turns::NONE } else { Turns::UNLIMITED });
    };
    if let Some(reason) = failure(state, service, slots, dependencies, now, plan) {
        plan.commands.push(fail(state, service, update, reason, now));
        return None;
    }

    if let Some(status) = without_recovered_slots(service, update, slots, now, plan) {
        plan.commands.push(set_status(service, status));
        return None;
    }

    let has_outdated = slots.iter().any(|slot| slot.is_outdated(service));
    let awaits_proof = has_outdated && awaits_proof(state, service, now, plan);
    let is_on_trial = |slot: &Slot<'_>| awaits_proof && slot.is_available && slot.current.is_some();
    let mut busy =
        Vec::from_iter(slots.iter().filter(|slot| is_in_progress(service, slot, now, plan) || is_on_trial(slot)));
    let is_replaced = busy.is_empty() && !has_outdated;
    // Without replicas, only its dependencies can prove a candidate.
    let is_proven = dependencies.is_met() && !is_unproven(state, service, slots, now, plan) || !service.has_candidate();
    if is_replaced && is_proven && is_monitored(service, slots, update, now, plan) {
        plan.commands.push(complete(service, update, now));
        return None;
    }

    let is_staged = |slot: &Slot<'_>| slot.is_available && !slot.current.is_some_and(may_run);
    let claimed = busy.iter().filter(|slot| !is_staged(slot)).count();

    // A replica that had no node before the update either must not hold up the others.
    let had_node = |task: &&Task| task.node.is_some() && task.meta.updated_at >= update.started_at;
    let was_emptied = |slot: &Slot<'_>| slot.old.is_empty() && slot.tasks.iter().any(had_node);
    busy.retain(|slot| slot.is_available || slot.current.is_none_or(|task| task.node.is_some()) || was_emptied(slot));

    // Such replicas start together when their nodes return, so they must not all have an unproven candidate.
    let started = if awaits_proof { claimed } else { busy.iter().filter(|slot| !is_staged(slot)).count() };
    let repair_delay = REPAIR_DELAY.min(service.active_config().progress_deadline / 2);
    let repairs = slots.iter().any(|slot| slot.is_outdated(service) && needs_repair(service, slot))
        && plan.has_elapsed(update.started_at, repair_delay, now);

    Some(match service.active_config().parallelism as usize {
        0 => Turns::UNLIMITED,
        limit => {
            Turns { available: limit.saturating_sub(busy.len()), unavailable: limit.saturating_sub(started), repairs }
        }
    })
}

/// Returns the reason why the running update has failed, if it has.
fn failure(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    dependencies: &DependencyStatus,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<ErrorText> {
    let config = service.active_config();
    if config.failure_action == FailureAction::Continue {
        return None;
    }

    let counts = |slot: &&Slot<'_>| has_failed(service, slot) && tolerated_task(service, slot).is_none();
    let failed = Vec::from_iter(slots.iter().filter(counts).filter_map(|slot| slot.current));
    let tolerated = u128::from(config.max_failure_ratio) * slots.len() as u128;
    match (failed.first(), dependencies) {
        (Some(task), _) if failed.len() as u128 * RATIO_SCALE > tolerated => {
            let reason = failure_reason(task);
            Some(reason.quote(|reason| format!("failure or early termination of task {}: {reason}", task.id)))
        }
        (_, DependencyStatus::Failed(reason)) if !slots.is_empty() || service.has_candidate() => Some(reason.clone()),
        _ => lost_attempt(state, service, now, plan).map(|task| {
            let event = if service.spec.mode.is_global() { "losing a node" } else { "scaling down" };
            ErrorText::public(format!(
                "{event} before task {} served reliably, which would put the last replicas at risk",
                task.id
            ))
        }),
    }
}

/// Returns the candidate's task whose slot has gone before any has worked, if the next attempt would stop every replica
/// that is left. That task was all that held the update.
fn lost_attempt<'a>(state: &'a State, service: &Service, now: Timestamp, plan: &mut Plan) -> Option<&'a Task> {
    let update = running(service).filter(|_| service.has_candidate())?;
    let desired = DesiredSlots::new(state, service);
    let count = service.spec.mode.slots().map_or_else(|| desired.iter().count(), |count| count as usize);
    if service.active_config().order != UpdateOrder::StopFirst || service.max_unavailable(count) < count {
        return None;
    }

    let is_lost_with_node = |task: &Task| {
        let is_down = task.node.and_then(|id| state.nodes.get(&id)).is_some_and(|it| it.state == NodeState::Down);
        let is_own = task.meta.created_at >= update.started_at;
        service.spec.mode.is_global() && is_down && is_own && !proof_period(state, service, task).is_zero()
    };
    // A task that is only prepared holds the update once its predecessor is stopping.
    let has_begun = |task: &Task| {
        let mut slot = state.tasks_in_slot(service.id, task.slot_key());
        may_run(task) || slot.all(|other| other.id == task.id || !other.is_live())
    };
    let is_lost = |task: &&Task| !desired.keeps(task.slot_key()) && has_begun(task) || is_lost_with_node(task);
    let is_at_risk = |task: &Task| {
        task.spec_version != service.spec_version && desired.contains(task.slot_key()) && is_available(state, task)
    };

    let mut replicas = state.tasks_of(service.id).filter(|task| task.is_live() && !task.is_canary());
    let lost = state.replicas_of(service, service.spec_version).find(is_lost);
    lost.filter(|_| replicas.any(is_at_risk) && !has_worked(state, service, now, plan))
}

/// Returns whether the update must not move past its first replicas yet. A start on a volume cannot be undone, so a
/// release that crashes must not reach all copies of the data.
pub fn awaits_proof(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) -> bool {
    let is_guarded = running(service).is_some() && is_irreversible(service) && !is_forced(service);
    is_guarded && !has_worked(state, service, now, plan)
}

/// Returns whether the replicas that the candidate takes go back only with a rollback.
fn is_irreversible(service: &Service) -> bool {
    service.serving().is_some_and(|serving| serving.spec.has_exclusive_volume())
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
    let serves = |task: &Task| task.status.is_serving() && task.status.failed_handshakes.is_empty();
    slot.current.is_some_and(|task| slot.is_available && serves(task) || is_complete(service, task))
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
    let must_arrive = service.has_candidate() || new_task(service, slot).is_some();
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

/// Describes why a task failed.
pub fn failure_reason(task: &Task) -> ErrorText {
    task.status.error.clone().or_else(|| member_failure(task)).unwrap_or_else(|| match &task.status.container {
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

/// Returns whether the failure action of the service's update is a rollback, and one is possible.
pub fn may_roll_back(state: &State, service: &Service) -> bool {
    service.active_config().failure_action == FailureAction::Rollback
        && !service.update.as_ref().is_some_and(|update| update.state.is_rollback())
        && service.can_roll_back()
        // An older migration must not run again.
        && !state.is_one_off(service)
}

/// Returns the command that applies the failure action: a rollback if one is wanted and possible, or else a pause.
///
/// A rollback to a revision that is down could give up the only one that works. The update pauses instead, and
/// keeps the `reason` for the rollback that follows once that revision works.
pub fn fail(state: &State, service: &Service, update: &UpdateStatus, reason: ErrorText, now: Timestamp) -> Command {
    let rolls_back = may_roll_back(state, service);
    let is_serving_down = service.has_candidate() && state.serving_down_since(service, now).is_some();
    let has_volume = service.serving_spec().has_exclusive_volume();
    // With volumes, the serving revision may have no slot left in which to show that it works.
    let must_wait = is_serving_down && !has_volume || state.depends_on_candidate(service, now);
    if rolls_back && !must_wait {
        let expected_version = service.meta.version;
        return Command::RollbackService { service: service.id, failed: Some(reason), expected_version };
    }

    let has_old_replica = state.replicas_of(service, service.serving_version()).next().is_some();
    let next = if rolls_back {
        "; it rolls back once the previous version works again".to_owned()
    } else if is_serving_down && has_volume && has_old_replica {
        let name = &service.spec.name;
        format!(
            "; the previous version is down too (if the new one needs all replicas, run `orca service update \
             --update-parallelism 0 {name}`)"
        )
    } else {
        String::new()
    };

    let (state, what) = if update.state.is_rollback() {
        (UpdateState::RollbackPaused, "rollback")
    } else {
        (UpdateState::Paused, "update")
    };
    let message = reason.quote(|reason| format!("{what} paused due to {reason}{next}"));
    set_status(service, UpdateStatus { state, message, reason: rolls_back.then_some(reason), ..update.clone() })
}

/// Returns the command that completes the update, with which the candidate becomes the serving revision.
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
