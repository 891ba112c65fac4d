//! Removes a service that has left its stack, once the services that take over its routes work (ADR 83).

use model::Service;

use super::Plan;
use super::task::is_available;
use crate::state::{Command, State};

/// Removes a retiring service if no route depends on it any longer.
pub fn reconcile(state: &State, service: &Service, plan: &mut Plan) {
    let works =
        |other: &Service| !other.has_candidate() && state.tasks_of(other.id).any(|task| is_available(state, task));
    if service.retiring && !service.removing && state.route_successors(service).all(works) {
        plan.commands.push(Command::WithdrawService { service: service.id, expected_version: service.meta.version });
    }
}
