//! Records what the targets of a release wait for.

use std::collections::{BTreeMap, BTreeSet};

use model::route_lookup::find_route;
use model::{Need, NeedKind, Service, ServiceId, ServiceSpec};

use crate::routes::traffic::can_hand_over;
use crate::services::commands::{revisions, service_writes};
use crate::state::{Draft, State};

/// Why the services of a stack have changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Deployment,
    /// A rollback runs no job, so it waits for none.
    Rollback,
}

/// Computes [`Service::needs`] for the services that a change from the state `before` has `declared`.
pub(super) fn record_needs(draft: &mut Draft, before: &State, stack: &str, declared: &[ServiceSpec], cause: Cause) {
    let names = BTreeSet::from_iter(declared.iter().filter(|spec| spec.is_swarm()).map(|spec| &spec.name));
    let after = draft.state.clone();
    // `depends_on: {restart: true}` and a changed secret also roll services that are not declared.
    let is_changed = |it: &Service| before.services.get(&it.id).is_some_and(|old| old.spec_version < it.spec_version);
    let is_concerned = |it: &&Service| it.spec.is_swarm() && (names.contains(&it.spec.name) || is_changed(it));
    let members = Vec::from_iter(after.services_of_stack(stack).filter(is_concerned));

    for service in members.iter().filter(|it| !it.has_started()) {
        let is_awaited = |other: &&Service| cause == Cause::Deployment || !after.is_release_step(other);
        let needed = after.dependencies_of(service).filter(is_awaited);
        let needs = needed.map(|it| (it.id, Need { spec_version: it.spec_version, kind: NeedKind::Condition }));
        draft.amend_service(service.id, |it| it.needs = needs.collect());
    }

    for service in members.iter().filter(|it| !it.spec.mode.is_job()) {
        let Some(old) = before.services.get(&service.id).filter(|old| !old.is_new) else { continue };
        for other in takers(&after, old.stable_spec(), service).into_iter().chain(authenticators(&after, old, service))
        {
            let is_pending = other.is_new || other.has_new_target();
            // Two services that swap routes cannot wait for each other.
            if is_pending && other.id != service.id && !waits_for(&draft.state, other.id, service.id) {
                add_need(draft, old, other);
            }
        }
    }
}

/// Makes the service that was `old` wait until `other` has succeeded.
fn add_need(draft: &mut Draft, old: &Service, other: &Service) {
    let Some(mut service) = draft.state.services.get(&old.id).cloned() else { return };
    if !service.has_new_target() {
        if service.spec_version != old.stable_version() {
            return;
        }
        revisions::split_target(draft, old, &mut service);
        service.needs.clear();
    }

    service.needs.insert(other.id, Need { spec_version: other.spec_version, kind: NeedKind::Success });
    service_writes::put_service(draft, service);
}

/// Returns whether service `from` waits for `to`, directly or through others.
fn waits_for(state: &State, from: ServiceId, to: ServiceId) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![from];
    while let Some(id) = open.pop() {
        let waiting = state.services.get(&id).filter(|it| !it.has_started() && seen.insert(it.id));
        open.extend(waiting.into_iter().flat_map(|service| service.needs.keys()));
        if open.contains(&to) {
            return true;
        }
    }
    false
}

/// Returns the services of its stack that get the routes and ports which `service` drops from its `stable` spec.
fn takers<'a>(state: &'a State, stable: &ServiceSpec, service: &Service) -> Vec<&'a Service> {
    let routes = stable.routes.iter().filter(|old| service.spec.routes.iter().all(|it| !it.has_same_name(old)));
    let ports = stable.ports.iter().filter(|old| service.spec.ports.iter().all(|it| !it.conflicts_with(old)));
    let mut routes = routes.peekable();
    let mut ports = ports.peekable();
    if routes.peek().is_none() && ports.peek().is_none() {
        return Vec::new();
    }

    let members = service.spec.stack.iter().flat_map(|member| state.services_of_stack(&member.stack));
    let members = Vec::from_iter(members.filter(|it| !it.removing && !it.retiring));
    let table = members.iter().flat_map(|it| it.spec.routes.iter().map(|route| (route.name(), *it)));
    let table = BTreeMap::from_iter(table);

    let publisher = |old| members.iter().find(|it| it.spec.ports.iter().any(|port| can_hand_over(old, port)));
    routes.filter_map(|old| find_route(&table, &old.name())).chain(ports.filter_map(publisher)).copied().collect()
}

/// Returns the services of its stack that `service` asks in `forward_auth`, and did not ask when it was `old`.
fn authenticators<'a>(state: &'a State, old: &Service, service: &Service) -> Vec<&'a Service> {
    let names = |spec: &ServiceSpec| {
        BTreeSet::from_iter(spec.routes.iter().filter_map(|it| Some(it.options.forward_auth.as_ref()?.service.clone())))
    };

    let added = &names(&service.spec) - &names(old.stable_spec());
    let found = added.iter().filter_map(|name| state.permitted_auth_service(service, name));
    found.filter(|auth| auth.spec.owning_stack() == service.spec.owning_stack()).collect()
}
