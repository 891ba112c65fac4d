//! Drives a canary release. Until promotion, the service's replicas are reconciled against the stable spec, and the new
//! spec runs only in additional slots.

use model::{
    CANARY_SLOT_BASE, CanaryConfig, CanaryEvidence, CanaryPhase, CanaryStatus, ErrorText, Promotion, Service, SlotKey,
    Task, TaskState, Timestamp,
};

use super::dependencies::{self, DependencyStatus};
use super::slots::Slot;
use super::task::{remove, shut_down};
use super::update::failure_reason;
use super::verdict::{self, Verdict};
use super::{Plan, rolling};
use crate::scheduling::scheduler;
use crate::state::{Command, IdSource, State};

/// Reconciles a service with rolling updates, including its canary release if it has one.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let slots = canary_slots(state, service, plan);
    let status = service.canary().filter(|status| service.is_in_canary() && !status.phase.is_rejected());
    if let Some((config, status)) = service.spec.canary().zip(status) {
        let dependencies = dependencies::check_start(state, service);
        let release = Release { state, service, config, status, slots: &slots, now };
        if let Some((phase, reason)) = release.next_phase(&dependencies, plan) {
            return plan.commands.extend(release.enter(phase, reason));
        }
        // Canary tasks are replaced after a drain or the loss of a node, even while the update is paused.
        let service = &Service { update: None, stable: None, ..service.clone() };
        rolling::reconcile_slots(state, service, &slots, &dependencies, now, ids, plan);
    }
    rolling::reconcile(state, service, now, ids, plan);
}

/// Returns the slots that should have a canary task, and stops all other canary tasks. Promoted tasks run until the
/// rolling update completes.
fn canary_slots<'a>(state: &'a State, service: &Service, plan: &mut Plan) -> Vec<Slot<'a>> {
    let is_running = service.unfinished_canary().is_some_and(|canary| !canary.phase.is_rejected());
    let count = if is_running { service.wanted_canaries() } else { 0 };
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
        Slot::new(state, service, key, tasks)
    };
    numbers.clone().map(SlotKey::Slot).map(slot).collect()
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
    fn next_phase(&self, dependencies: &DependencyStatus, plan: &mut Plan) -> Option<(CanaryPhase, ErrorText)> {
        if let DependencyStatus::Failed(reason) = dependencies {
            return Some((CanaryPhase::Failed, reason.clone()));
        }

        let failure = self.slots.iter().find_map(|slot| self.task_failure(slot, plan));
        let early_failure = verdict::early_failure(&self.config, &self.status.evidence);
        if let Some(reason) = failure.or(early_failure.map(ErrorText::public)) {
            return Some((CanaryPhase::Failed, reason));
        }

        match self.status.phase {
            _ if !self.slots.iter().all(is_ready) => None,
            CanaryPhase::Starting => Some((CanaryPhase::Observing, ErrorText::default())),
            CanaryPhase::Observing if self.status.is_growing => Some((CanaryPhase::Observing, ErrorText::default())),
            CanaryPhase::Observing => self.conclude(plan),
            CanaryPhase::Inconclusive if verdict::has_enough_requests(&self.config, &self.status.evidence) => {
                Some(self.judge()).filter(|(phase, _)| *phase != CanaryPhase::Inconclusive)
            }
            _ => None,
        }
    }

    /// Returns the result of the observation once its time is over.
    fn conclude(&self, plan: &mut Plan) -> Option<(CanaryPhase, ErrorText)> {
        let observation = self.config.observation();
        let duration = observation.unwrap_or(self.service.spec.update_config().unwrap_or_default().monitor);
        if !plan.has_elapsed(self.status.observed_since, duration, self.now) {
            return None;
        }
        if observation.is_none() || self.config.is_blue_green() {
            return Some((CanaryPhase::Waiting, "its tasks are ready, and its traffic has not been judged".into()));
        }

        Some(self.judge())
    }

    /// Returns the phase that follows from the requests of the current step.
    fn judge(&self) -> (CanaryPhase, ErrorText) {
        let passed = if self.config.promote == Promotion::Auto { CanaryPhase::Promoted } else { CanaryPhase::Waiting };
        match verdict::judge(&self.config, &self.status.evidence) {
            Verdict::Pass if !self.config.is_last_step(self.status.step) => {
                (CanaryPhase::Observing, ErrorText::default())
            }
            Verdict::Pass => (passed, "no increase in error rate or latency beyond the limits".into()),
            Verdict::Fail(reason) => (CanaryPhase::Failed, ErrorText::public(reason)),
            Verdict::Inconclusive(reason) => (
                CanaryPhase::Inconclusive,
                ErrorText::public(format!("too little traffic to judge the canary: {reason}")),
            ),
        }
    }

    /// Describes the failure of the slot's task. The loss of its node is not a failure of the new version.
    fn task_failure(&self, slot: &Slot<'_>, plan: &mut Plan) -> Option<ErrorText> {
        let task = slot.current?;
        if slot.is_failing {
            return Some(failure_reason(task).quote(|reason| format!("task {}: {reason}", task.name)));
        }

        // A prepared task may wait for the service's dependencies without limit.
        let is_held = task.desired == TaskState::Ready && task.status.state == TaskState::Ready;
        let is_starting = !task.status.is_serving() && !is_held && task.status.state != TaskState::Orphaned;
        let timeout = self.config.start_timeout;
        (is_starting && plan.has_elapsed(task.meta.updated_at, timeout, self.now)).then(|| {
            let unschedulable = scheduler::schedule(self.state).unschedulable.remove(&task.id);
            let detail = task.status.has_detail().then(|| task.status.message.clone());
            let reason =
                unschedulable.map(|it| it.to_string()).or(detail).map(|it| format!(": {it}")).unwrap_or_default();
            ErrorText::public(format!("task {} was not ready within {timeout:?}{reason}", task.name))
        })
    }

    fn enter(&self, phase: CanaryPhase, reason: ErrorText) -> Option<Command> {
        let service = self.service.id;
        let expected_version = self.service.meta.version;
        if phase == CanaryPhase::Failed {
            return Some(Command::RollbackService { service, failed: Some(reason), expected_version });
        }
        let mut status = self.service.update.clone()?.with_canary_phase(phase, reason);
        if phase == CanaryPhase::Observing {
            self.advance(status.canary.as_deref_mut()?);
        }
        Some(Command::SetUpdate { service, status, expected_version })
    }

    /// Moves the observation forward. A step that has passed keeps its share until the next step's tasks are ready.
    fn advance(&self, canary: &mut CanaryStatus) {
        if self.status.phase == CanaryPhase::Starting {
            canary.observed_since = self.now;
        } else if canary.is_growing {
            canary.is_growing = false;
            canary.step = canary.step.saturating_add(1);
            canary.observed_since = self.now;
            canary.evidence = CanaryEvidence::default();
            // Each step takes a state version, so no later release can start with this number.
            canary.release += 1;
        } else {
            canary.is_growing = true;
        }
    }
}
