//! Ends a release of a stack: moves traffic to the services that work, and removes those that have left (ADR 83).

use std::collections::BTreeMap;

use model::route_lookup::{loses_protection, matching_names};
use model::{RevisionOutcome, Service, ServiceSpec, Task, TaskState, Timestamp};

use super::slots::DesiredSlots;
use super::task::{is_available, remove};
use super::{Plan, dependencies, ordered, reaper};
use crate::scheduler;
use crate::state::{Command, State};

/// Gives a service its incoming traffic once it works, or removes a retiring one once the release has succeeded.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) {
    let Some(member) = &service.spec.stack else { return };
    let mut members = state.services_of_stack(&member.stack).filter(|other| !other.retiring && !other.removing);
    let expected_version = service.meta.version;

    if service.retiring {
        let is_ready = |other: &Service| !other.awaits_traffic() && works(state, other, |_| true);
        let needs_it = |other: &Service| !other.interim_routes.is_empty() && state.authenticates_with(other, service);
        let has_succeeded =
            members.all(|other| is_ready(other) && !needs_it(other)) && state.has_converged(&member.stack);
        let mut successors = state.services_of_stack(&member.stack).filter(|other| state.is_successor(other, service));
        let wastes_room = !works(state, service, |_| true) && takes_needed_room(state, service);
        if has_succeeded || successors.any(|other| is_prepared(state, other)) || wastes_room {
            plan.commands.push(Command::WithdrawService { service: service.id, expected_version });
        }
    } else if service.awaits_traffic() && !service.has_candidate() {
        let is_holder =
            |it: &Service| it.id != service.id && !it.removing && (it.is_routed() || !it.outgoing.is_empty());
        let is_unserved = !state.services_of_stack(&member.stack).any(is_holder);
        let is_steady =
            |task: &Task| is_unserved || plan.has_elapsed(task.meta.updated_at, service.active_config().monitor, now);
        if !members.any(Service::delays_handover)
            && !would_open_route(state, service, &member.stack)
            && works(state, service, is_steady)
        {
            plan.commands.push(Command::TakeOverTraffic { service: service.id, expected_version });
        }
    }
}

/// Returns whether the handover would end the maintenance of a route, or protection that a rolled back service still
/// needs because `service` may forward to it (ADR 111).
fn would_open_route(state: &State, service: &Service, stack: &str) -> bool {
    let members = state.services_of_stack(stack).filter(|it| !it.removing);
    let served = BTreeMap::from_iter(members.flat_map(|it| it.active_routes().map(move |own| (own.name(), (it, own)))));
    // A service without routes inherits the maintenance.
    let stays_open = service.maintenance.is_none() && service.is_routed();

    service.incoming.routes.iter().any(|route| {
        let found = matching_names(&route.name()).iter().find_map(|it| served.get(it).copied());
        let Some((holder, held)) = found.filter(|(it, _)| it.id != service.id) else { return false };
        let is_given_up = holder.retiring || holder.outgoing.routes.contains(held);

        stays_open && is_given_up && holder.maintenance.is_some()
            || loses_protection(held, route) && has_failed_release(state, holder, stack)
    })
}

/// Returns whether the service's update was rolled back, and no later release has declared or pruned what it runs.
fn has_failed_release(state: &State, service: &Service, stack: &str) -> bool {
    let current = state.releases.get(stack).and_then(|releases| releases.back());
    let mut declared = current.into_iter().flat_map(|it| &it.services).filter(|it| it.name == service.spec.name);

    !service.retiring
        && service.previous.as_ref().is_some_and(|it| it.outcome == RevisionOutcome::Rejected)
        && !declared.any(|it| service.spec.has_same_settings(&ServiceSpec { mode: service.spec.mode, ..it.clone() }))
}

/// Returns whether a task of the service could start now, but for its predecessor.
fn is_prepared(state: &State, service: &Service) -> bool {
    let mut tasks =
        state.tasks_of(service.id).filter(|task| task.is_live() && task.spec_version == service.spec_version);
    // The update of a singleton, or of a service with a fixed name or address, prepares no task in advance.
    let cannot_prepare = service.has_candidate() && service.spec.has_exclusive_container() && !service.is_paused();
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

/// Returns whether the service has a steady task that serves or has done its work, or needs none. A new service has no
/// update whose result would say so.
fn works(state: &State, service: &Service, is_steady: impl FnMut(&Task) -> bool) -> bool {
    let incoming = &service.incoming;
    let needs_task = !incoming.ports.is_empty() || incoming.routes.iter().any(|route| route.redirect.is_none());
    let is_idle = service.is_scheduled() || !needs_task && DesiredSlots::new(state, service).iter().next().is_none();
    let may_end = service.spec.routes.is_empty() && service.spec.ports.is_empty();
    let is_working = |task: &&Task| is_available(state, task) || may_end && task.status.state == TaskState::Complete;

    is_idle || state.tasks_of(service.id).filter(|task| task.is_live()).filter(is_working).any(is_steady)
}

/// Takes the next step in removing a service of any mode: its dependents go first, then its tasks, then the service.
pub fn remove_service(state: &State, service: &Service, plan: &mut Plan) {
    let tasks = || state.tasks_of(service.id);
    if tasks().next().is_none() {
        plan.commands.push(Command::RemoveService { service: service.id, expected_version: service.meta.version });
    } else if dependencies::dependents_are_removed(state, service) {
        let waiting = ordered::awaiting_stop(state, service, |_| true);
        let due = tasks().filter(|task| task.desired < TaskState::Remove && !waiting.contains(&task.id));
        plan.commands.extend(due.map(remove));
    }

    reaper::reap_tasks(state, service, tasks(), plan);
}
