//! Removes the services that have left their stack.

use std::collections::BTreeMap;

use model::{ReleaseStatus, Service, TaskState};

use super::task::remove;
use super::{Plan, dependencies, reaper, slots, update};
use crate::scheduling::scheduler;
use crate::state::{Command, State};

/// Removes a retiring service once the stack no longer needs it, or once its replacement is ready to start.
pub fn reconcile(state: &State, service: &Service, plan: &mut Plan) {
    let Some(member) = service.spec.stack.as_ref().filter(|_| service.retiring) else { return };

    let mut replacements = state.services_of_stack(&member.stack).filter(|other| state.replaces(other, service));
    let wastes_room = || !state.has_serving_task(service) && takes_needed_room(state, service);
    if is_replaced(state, service, &member.stack)
        || replacements.any(|other| is_prepared(state, other))
        || wastes_room()
    {
        plan.commands.push(Command::WithdrawService { service: service.id, expected_version: service.meta.version });
    }
}

/// Returns whether the release that has pruned the service has succeeded, or the one that added it has been undone.
fn is_replaced(state: &State, service: &Service, stack: &str) -> bool {
    let Some(release) = state.newest_release(stack) else { return true };
    if release.service(&service.spec.name).is_none() {
        return !release.is_partial && matches!(release.status, ReleaseStatus::Succeeded | ReleaseStatus::Replaced);
    }

    let keeps_logs = service.is_paused() || service.spec.mode.is_job();
    let mut others = state.services_of_stack(stack).filter(|other| !other.retiring && !other.removing);
    !keeps_logs && others.all(|other| update::running(other).is_none() && !other.is_new)
}

/// Returns whether a task of the service could start now, but for its predecessor.
fn is_prepared(state: &State, service: &Service) -> bool {
    let mut tasks =
        state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == service.spec_version);
    // The update of a singleton, or of a service with a fixed name or address, prepares no task in advance.
    let cannot_prepare = service.has_new_target() && service.spec.has_exclusive_container() && !service.is_paused();
    (cannot_prepare || tasks.any(|task| task.status.state == TaskState::Ready))
        && dependencies::evaluate(state, service).is_met()
}

/// Returns whether a task of the stack fits on a node only once those of the `retiring` service have stopped.
fn takes_needed_room(state: &State, retiring: &Service) -> bool {
    let is_declared = |other: &Service| !other.retiring && other.spec.owning_stack() == retiring.spec.owning_stack();
    let waiting = state.schedulable_tasks().filter(|task| state.services.get(&task.service).is_some_and(is_declared));

    BTreeMap::from_iter(waiting.map(|task| (task.service, task))).into_values().any(|task| {
        let mut stopped =
            Vec::from_iter(state.tasks_in_slot(task.service, task.slot_key()).filter(|it| it.id != task.id));
        if scheduler::check_fit(state, task, &stopped).is_ok() {
            return false;
        }

        stopped.extend(state.tasks_of(retiring.id));
        scheduler::check_fit(state, task, &stopped).is_ok()
    })
}

/// Takes the next step in removing a service of any mode: its dependents go first, then its tasks, then the service.
pub fn remove_service(state: &State, service: &Service, plan: &mut Plan) {
    let tasks = || state.tasks_of(service.id);
    if tasks().next().is_none() {
        plan.commands.push(Command::RemoveService { service: service.id, expected_version: service.meta.version });
    } else if dependencies::dependents_are_removed(state, service) {
        let waiting = slots::awaiting_stop(state, service, |_| true);
        let due = tasks().filter(|task| task.desired < TaskState::Remove && !waiting.contains(&task.id));
        plan.commands.extend(due.map(remove));
    }

    reaper::reap_tasks(state, service, tasks(), plan);
}
