//! Removes services. One that has left its stack runs until the services that take over its routes work (ADR 83).

use model::{Service, TaskState};

use super::task::{is_available, remove};
use super::{Plan, dependencies, reaper};
use crate::state::{Command, State};

/// Removes a retiring service if no route depends on it any longer.
pub fn reconcile(state: &State, service: &Service, plan: &mut Plan) {
    let works =
        |other: &Service| !other.has_candidate() && state.tasks_of(other.id).any(|task| is_available(state, task));
    if service.retiring && state.route_successors(service).all(works) {
        plan.commands.push(Command::WithdrawService { service: service.id, expected_version: service.meta.version });
    }
}

/// Takes the next step in removing a service of any mode: its dependents go first, then its tasks, then the service.
pub fn remove_service(state: &State, service: &Service, plan: &mut Plan) {
    let tasks = || state.tasks_of(service.id);
    if tasks().next().is_none() {
        plan.commands.push(Command::RemoveService { service: service.id, expected_version: service.meta.version });
    } else if dependencies::dependents_are_removed(state, service) {
        plan.commands.extend(tasks().filter(|task| task.desired < TaskState::Remove).map(remove));
    }

    reaper::reap_tasks(state, service, tasks(), plan);
}
