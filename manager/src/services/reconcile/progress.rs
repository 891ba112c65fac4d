//! Explains what an update is waiting for, and fails it at its progress deadline.

use model::{ErrorText, Health, Node, Service, Task, Timestamp, UpdateState};

use super::budget::Budget;
use super::dependencies::{self, DependencyStatus};
use super::slots::{self, Slot};
use super::task::{is_running_migration, may_run, progressed_at};
use super::{Plan, latest, published_ports, update};
use crate::scheduling::scheduler;
use crate::state::State;

/// Applies the failure action if the service's update, which can take no step now, has reached its deadline. `misfit`
/// is the reason why its next task is not even created.
pub fn check(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    misfit: Option<String>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let Some(status) = update::running(service) else { return };
    if let Some(reason) = &misfit
        && status.state == UpdateState::Updating
        && status.reason.as_deref() != misfit.as_deref()
    {
        return plan.commands.push(update::set_status(service, status.clone().with_reason(ErrorText::public(reason))));
    }

    let config = service.active_config();
    let is_unproven = update::is_unproven(state, service, slots, now, plan);
    let is_stalled = |slot: &&Slot<'_>| {
        is_unproven || update::is_unfinished(service, slot) || update::is_on_probation(service, slot, now, plan)
    };
    let mut stalled = Vec::from_iter(slots.iter().filter(is_stalled));
    if service.spec.has_exclusive_container() {
        stalled.extend(slots.iter().filter(|slot| slot.is_outdated(service)));
    }
    let awaited = awaited_services(state, service);
    // A dependency that is being updated has its own deadline, or waits for a user to promote it.
    let is_updated =
        |other: &&Service| update::running(other).is_some() && !other.spec.mode.is_job() || other.is_in_canary();
    let waits = is_unproven || !stalled.is_empty() || !awaited.is_empty();
    if !waits || update::is_forced(service) || awaited.iter().any(is_updated) {
        return;
    }

    let mut new = stalled.iter().filter_map(|slot| slot.current).filter(|_| service.has_new_target());
    if let Some(task) = new.find(|task| published_ports::listens_on_wrong_port(task, now, plan)) {
        return plan.commands.push(update::fail(state, service, status, ErrorText::public(not_serving_reason(task))));
    }

    let own = stalled.iter().flat_map(|slot| slot.tasks.iter().copied());
    let tasks = own.chain(awaited.iter().flat_map(|other| state.tasks_of(other.id)));
    let first_attempts = tasks.filter(|task| task.failed_attempts == 0 && task.status.restart_count() == 0);
    let mut last_progress = latest(first_attempts.map(progressed_at).chain([status.started_at]), now);

    let mut deadline = config.progress_deadline;
    if config.tolerate_restarts {
        deadline = deadline.saturating_add(config.monitor);
        if stalled.iter().any(|slot| update::has_failed(service, slot)) {
            last_progress = last_progress.max(last_turn(service, slots, now));
        }
    }
    if stalled.iter().any(|slot| slot.has_stopping_task) {
        deadline = deadline.saturating_add(service.stable_spec().stop_grace());
    }
    if plan.has_elapsed(last_progress, deadline, now) {
        let blocker = misfit.unwrap_or_else(|| blocker(state, service, &stalled));
        plan.commands.push(update::fail(state, service, status, deadline_reason(service, &blocker)));
    }
}

/// Returns when the update last began to replace a replica.
fn last_turn(service: &Service, slots: &[Slot<'_>], now: Timestamp) -> Timestamp {
    let tasks = slots.iter().flat_map(|slot| &slot.tasks);
    let first_attempts = tasks.filter(|task| task.spec_version == service.spec_version && task.failed_attempts == 0);
    latest(first_attempts.map(|task| task.meta.created_at), now)
}

/// Words the failure of an update that `blocker` has held until its deadline.
pub fn deadline_reason(service: &Service, blocker: &str) -> ErrorText {
    ErrorText::public(format!("no progress within {:?}: {blocker}", service.active_config().progress_deadline))
}

/// Explains that `task` is a migration that must finish, and names the command that cancels it.
pub fn migration_reason(state: &State, task: &Task) -> String {
    let node = task.node.and_then(|node| state.nodes.get(&node)).map(Node::name).unwrap_or_default();
    format!("waiting for a running migration (to cancel it, run `orca stop {}` on node {node})", task.name)
}

/// Explains why the old tasks of a service do not make way for their prepared replacements, if a rule holds them.
pub fn hold_reason(state: &State, service: &Service) -> Option<String> {
    let slots = slots::replicas(state, service, &mut Plan::default());
    let mut old = slots.iter().flat_map(|slot| &slot.old);
    match old.find(|task| is_running_migration(state, service, task)) {
        Some(task) => Some(migration_reason(state, task)),
        None => Budget::new(service, &slots).refusal(),
    }
}

/// Returns the dependencies of a service that still waits for them.
fn awaited_services<'a>(state: &'a State, service: &Service) -> Vec<&'a Service> {
    let waits = !dependencies::check_start(state, service).is_met();
    service.needs.keys().filter(|_| waits).filter_map(|id| state.services.get(id)).collect()
}

fn blocker(state: &State, service: &Service, stalled: &[&Slot<'_>]) -> String {
    if let DependencyStatus::Waiting(reason) = dependencies::check_start(state, service) {
        let running = |other: &Service| state.tasks_of(other.id).find(|task| is_running_migration(state, other, task));
        return awaited_services(state, service)
            .into_iter()
            .find_map(running)
            .map_or(reason, |task| migration_reason(state, task));
    }

    let is_held = |slot: &&Slot<'_>| slot.is_available && slot.current.is_none_or(|task| !may_run(task));
    let held = stalled.iter().any(is_held).then(|| hold_reason(state, service)).flatten();
    let mut unschedulable = scheduler::schedule(state).unschedulable;
    let mut new = stalled.iter().filter_map(|slot| slot.current);
    let unplaced =
        new.clone().find_map(|task| Some(format!("task {}: {}", task.name, unschedulable.remove(&task.id)?)));

    let reasons = Vec::from_iter(unplaced.into_iter().chain(held));
    match new.next() {
        _ if !reasons.is_empty() => reasons.join("; "),
        Some(task) if service.active_config().tolerate_restarts && task.status.restart_count() > 0 => {
            let member = task.failing_member().map(|(member, _)| format!("the {} of ", member.describe()));
            format!("{}task {} keeps restarting", member.unwrap_or_default(), task.name)
        }
        Some(task) => not_serving_reason(task),
        None if stalled.is_empty() => "all of its nodes are down, drained or paused".into(),
        None => "the old task has not stopped".into(),
    }
}

/// Explains why a task is not ready.
pub fn task_blocker(state: &State, task: &Task) -> String {
    match scheduler::schedule(state).unschedulable.remove(&task.id) {
        Some(reason) => format!("task {}: {reason}", task.name),
        None => not_serving_reason(task),
    }
}

/// Explains that `task` does not serve, with its node's message if that says more than its state.
fn not_serving_reason(task: &Task) -> String {
    let status = &task.status;
    let reason = format!("task {} is {}, but does not serve", task.name, status.state);
    match &status.container {
        _ if status.has_detail() => format!("{reason}: {}", status.message),
        Some(container) if container.health == Health::Starting => format!("{reason}: its health check has not passed"),
        _ => reason,
    }
}
