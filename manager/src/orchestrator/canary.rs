//! Drives a canary release. Until promotion, the service's replicas are reconciled against the stable spec, and the new
//! spec runs only in additional slots.

use std::time::Duration;

use model::{
    CANARY_SLOT_BASE, CanaryConfig, CanaryPhase, CanaryStatus, PreviousSpec, Promotion, Service, ServiceSpec, SlotKey,
    Task, TaskState, Timestamp,
};

use super::dependencies::{self, DependencyStatus};
use super::rolling::{self, Slot, SlotReconciler};
use super::task::{remove, shut_down};
use super::update::{UpdateBudget, failure_reason};
use super::verdict::{self, Verdict};
use super::{Plan, time_after};
use crate::scheduler;
use crate::state::{Command, IdSource, State};

/// Reconciles a service with rolling updates, including its canary release if it has one.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    if service.removing {
        return rolling::reconcile(state, service, now, ids, plan);
    }
    let slots = canary_slots(state, service, plan);
    let Some((stable, status)) = service.stable().zip(service.canary()) else {
        return rolling::reconcile(state, service, now, ids, plan);
    };
    if let Some(config) = service.spec.canary().filter(|_| !status.phase.is_rejected()) {
        let dependencies = dependencies::check_start(state, service);
        let release = Release { state, service, config, status, slots: &slots, now };
        if let Some((phase, reason)) = release.next_phase(&dependencies, plan) {
            return plan.commands.extend(release.enter(phase, reason));
        }
        // Canary tasks are replaced after a drain or the loss of a node, even while the update is paused.
        let service = &Service { update: None, ..service.clone() };
        SlotReconciler { state, service, may_start: dependencies.is_met(), now, ids, plan }
            .run(&slots, UpdateBudget(0));
    }
    reconcile_stable(state, &stable_view(service, stable), now, ids, plan);
}

/// Returns the slots that should have a canary task, and stops all other canary tasks. Promoted tasks run until the
/// rolling update completes.
fn canary_slots<'a>(state: &'a State, service: &Service, plan: &mut Plan) -> Vec<Slot<'a>> {
    let is_running = service.unfinished_canary().is_some_and(|canary| !canary.phase.is_rejected());
    let count = if is_running { service.spec.canary_replicas() } else { 0 };
    let numbers = CANARY_SLOT_BASE + 1..=CANARY_SLOT_BASE.saturating_add(count);
    let is_wanted = |task: &&Task| {
        numbers.contains(&task.slot) && task.spec_version == service.spec_version && task.desired < TaskState::Remove
    };
    // The logs of a rejected canary stay available until the next update.
    let keeps_history = service.canary().is_some_and(|canary| canary.phase.is_rejected());
    for task in state.tasks_of(service.id).filter(|task| task.is_canary() && !is_wanted(task)) {
        plan.commands.extend(match keeps_history {
            true => task.is_live().then(|| shut_down(task)),
            false => (task.desired < TaskState::Remove).then(|| remove(task)),
        });
    }
    let slot = |key| {
        let tasks: Vec<&Task> = state.tasks_in_slot(service.id, key).filter(is_wanted).collect();
        rolling::build_slot(state, service, key, &tasks)
    };
    numbers.clone().map(SlotKey::Slot).map(slot).collect()
}

/// Returns the service as if the canary had not been deployed, but with the current replica count and update settings.
fn stable_view(service: &Service, stable: &PreviousSpec) -> Service {
    let spec = ServiceSpec { mode: service.spec.mode, update: service.spec.update, ..stable.spec.clone() };
    Service { spec, spec_version: stable.spec_version, previous: None, update: None, ..service.clone() }
}

fn reconcile_stable(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let slots = rolling::replica_slots(state, service, plan);
    // An interrupted update may have left replicas of a third version. They are replaced one at a time.
    let is_busy = slots.iter().any(|slot| !slot.is_outdated(service) && !is_ready(slot));
    let may_start = dependencies::check_start(state, service).is_met();
    SlotReconciler { state, service, may_start, now, ids, plan }.run(&slots, UpdateBudget(usize::from(!is_busy)));
}

fn is_ready(slot: &Slot<'_>) -> bool {
    slot.old.is_empty() && slot.current.is_some_and(|task| task.status.is_serving())
}

/// A canary release that has been neither promoted nor rejected.
struct Release<'a> {
    state: &'a State,
    service: &'a Service,
    config: CanaryConfig,
    status: &'a CanaryStatus,
    slots: &'a [Slot<'a>],
    now: Timestamp,
}

impl Release<'_> {
    /// Returns the phase to enter now and the reason, or `None` if the phase continues.
    fn next_phase(&self, dependencies: &DependencyStatus, plan: &mut Plan) -> Option<(CanaryPhase, String)> {
        if let DependencyStatus::Failed(reason) = dependencies {
            return Some((CanaryPhase::Failed, reason.clone()));
        }
        let failure = self.slots.iter().find_map(|slot| self.task_failure(slot, plan));
        if let Some(reason) = failure.or_else(|| verdict::early_failure(&self.config, &self.status.evidence)) {
            return Some((CanaryPhase::Failed, reason));
        }
        match self.status.phase {
            _ if !self.slots.iter().all(is_ready) => None,
            CanaryPhase::Starting => Some((CanaryPhase::Observing, String::new())),
            CanaryPhase::Observing => self.conclude(plan),
            _ => None,
        }
    }

    /// Returns the result of the observation once its time is over.
    fn conclude(&self, plan: &mut Plan) -> Option<(CanaryPhase, String)> {
        let observation = self.config.observation();
        let duration = observation.unwrap_or(self.service.spec.update.unwrap_or_default().monitor);
        if !self.has_elapsed(self.status.observed_since, duration, plan) {
            return None;
        }
        if observation.is_none() || self.config.is_blue_green() {
            return Some((CanaryPhase::Waiting, "its tasks are ready, and its traffic has not been judged".into()));
        }
        let passed = if self.config.promote == Promotion::Auto { CanaryPhase::Promoted } else { CanaryPhase::Waiting };
        Some(match verdict::judge(&self.config, &self.status.evidence) {
            Verdict::Pass => (passed, "no increase in error rate or latency beyond the limits".into()),
            Verdict::Fail(reason) => (CanaryPhase::Failed, reason),
            Verdict::Inconclusive(reason) => {
                (CanaryPhase::Inconclusive, format!("too little traffic to judge the canary: {reason}"))
            }
        })
    }

    /// Describes the failure of the slot's task. The loss of its node is not a failure of the new version.
    fn task_failure(&self, slot: &Slot<'_>, plan: &mut Plan) -> Option<String> {
        let task = slot.current?;
        if slot.is_failing || rolling::is_complete(task) {
            return Some(format!("task {}: {}", task.name, failure_reason(task)));
        }
        // A prepared task may wait for the service's dependencies without limit.
        let is_held = task.desired == TaskState::Ready && task.status.state == TaskState::Ready;
        let is_starting = !task.status.is_serving() && !is_held && task.status.state != TaskState::Orphaned;
        let timeout = self.config.start_timeout;
        (is_starting && self.has_elapsed(task.meta.updated_at, timeout, plan)).then(|| {
            let unschedulable = scheduler::schedule(self.state).unschedulable.remove(&task.id);
            let reason = unschedulable.map(|reason| format!(": {reason}")).unwrap_or_default();
            format!("task {} was not ready within {timeout:?}{reason}", task.name)
        })
    }

    /// Returns whether `wait` has passed since `then`. If not, asks for a reconciliation at that time.
    fn has_elapsed(&self, then: Timestamp, wait: Duration, plan: &mut Plan) -> bool {
        let until = time_after(then, wait, self.now, plan.limits.clock_stable_since);
        if until > self.now {
            plan.wake(until);
        }
        until <= self.now
    }

    fn enter(&self, phase: CanaryPhase, reason: String) -> Option<Command> {
        let (service, expected_version) = (self.service.id, self.service.meta.version);
        if phase == CanaryPhase::Failed {
            return Some(Command::RollbackService { service, failed: Some(reason), expected_version });
        }
        let mut status = self.service.update.clone()?.with_canary_phase(phase, &reason);
        if phase == CanaryPhase::Observing {
            status.canary.as_mut()?.observed_since = self.now;
        }
        Some(Command::SetUpdate { service, status, expected_version })
    }
}
