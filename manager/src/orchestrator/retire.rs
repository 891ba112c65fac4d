//! Removes services. One that has left its stack runs until the stack's release has succeeded (ADR 83).

use model::{Service, TaskState};

use super::slots::DesiredSlots;
use super::task::{is_available, remove};
use super::{Plan, dependencies, reaper};
use crate::state::{Command, State};

/// Removes a retiring service once the release of its stack has succeeded.
pub fn reconcile(state: &State, service: &Service, plan: &mut Plan) {
    let Some(member) = service.spec.stack.as_ref().filter(|_| service.retiring) else { return };

    let mut declared = state.services_of_stack(&member.stack).filter(|other| !other.retiring && !other.removing);
    if declared.all(|other| works(state, other)) && state.has_converged(&member.stack) {
        plan.commands.push(Command::WithdrawService { service: service.id, expected_version: service.meta.version });
    }
}

/// Returns whether the service has a task that serves or has done its work, or needs none. A new service has no update
/// whose result would say so.
fn works(state: &State, service: &Service) -> bool {
    let is_idle = service.is_scheduled() || DesiredSlots::new(state, service).iter().next().is_none();
    let may_end = service.spec.routes.is_empty() && service.spec.ports.is_empty();

    let mut tasks = state.tasks_of(service.id).filter(|task| task.is_live());
    is_idle || tasks.any(|task| is_available(state, task) || may_end && task.status.state == TaskState::Complete)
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
