//! Chooses the access rules of routes that wait for a handover or for an authentication service, and the routes of a
//! candidate that cannot wait.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::route_lookup::{loses_protection, matching_names};
use crate::model::{HeldRoute, RouteSpec, Service, ServiceId, ServiceSpec, Task};

use super::reserve::{added_rules, lone_routes};
use super::{ApplyError, Draft};
use crate::state::{State, route_needing_fit};

impl Draft<'_> {
    /// Records which revision declared each outgoing route, and where its requests will go.
    pub(super) fn record_held_routes(&mut self, before: &State, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        if service.outgoing.routes.is_empty() && service.held_routes.is_empty() {
            return;
        }

        let staying = members(&self.state, service).into_iter().filter(|it| !it.retiring);
        let declared = BTreeMap::from_iter(staying.flat_map(|it| &it.spec.routes).map(|it| (it.name(), it)));
        let was = before.services.get(&id).unwrap_or(service);

        let mut held = BTreeMap::new();
        for route in &service.outgoing.routes {
            let name = route.name();
            let spec_version =
                if was.serving_spec().routes.contains(route) { was.serving_version() } else { was.spec_version };
            let mut record =
                service.held_routes.get(&name).cloned().unwrap_or(HeldRoute { spec_version, destination: None });

            // A wider open route may match only because the destination has been rolled back.
            let found = matching_names(&name).iter().find_map(|it| declared.get(it).copied());
            if let Some(found) = found.filter(|it| it.has_same_name(route) || it.is_protected()) {
                record.destination = Some(found.clone());
            }
            held.insert(name, record);
        }
        self.amend_service(id, |it| it.held_routes = held);
    }

    /// Copies the access rules that a retiring service has just gained to the routes that wait for its requests.
    pub(super) fn carry_added_rules(&mut self, before: &State, id: ServiceId) -> Result<(), ApplyError> {
        let after = self.state.clone();
        let Some(was) = before.services.get(&id).filter(|it| it.retiring) else { return Ok(()) };
        let Some(holder) = after.services.get(&id) else { return Ok(()) };

        for heir in members(&after, holder).into_iter().filter(|it| it.id != id && it.awaits_traffic()) {
            let mut changed = heir.clone();
            // An earlier revision's route waits only while it equals the incoming one.
            let previous = changed.previous.iter_mut().flat_map(|it| &mut it.spec.routes);
            let copies = changed.spec.routes.iter_mut().chain(&mut changed.incoming.routes).chain(previous);
            for route in copies.filter(|it| heir.incoming.routes.contains(it)) {
                if let Some(added) = added_rules(was, holder, &route.name()) {
                    route.add_protection(&added);
                }
            }

            if changed != *heir {
                changed.spec.drop_stale_route_labels();
                self.check_service(&changed.spec)?;
                self.put_service(changed);
            }
        }
        Ok(())
    }

    /// Computes [`Service::interim_routes`].
    pub(super) fn choose_interim_rules(&mut self, before: &State, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        let early = early_routes(&self.state, service);
        if service.held_routes.is_empty()
            && early.is_empty()
            && service.interim_routes.is_empty()
            && service.lone_revision().is_none()
            && service.auth_service_names().is_empty()
        {
            return;
        }

        let versions = reachable_versions(&self.state, service);
        let mut old_rules = None;
        let mut interim = Vec::new();
        let mut in_force = Vec::new();
        for declared in service.guarded_routes() {
            let mut route = declared.clone();
            let name = route.name();
            if let Some(held) = service.held_routes.get(&name)
                && versions.iter().any(|version| *version != held.spec_version)
            {
                held.destination.iter().for_each(|destination| route.add_protection(destination));
                if bypasses_rules_of_port(service, &route) {
                    route = route.closed(&name);
                }
            }

            if auth_name(&route).is_some_and(|auth| !auth_works(&self.state, service, auth))
                && let Some(old) = old_rules.get_or_insert_with(|| usable_rules(before, service)).get(&name)
                && auth_name(old) != auth_name(&route)
            {
                keep_rules(&mut route, old);
            }

            if route != declared {
                interim.push(route.clone());
            }
            in_force.push(route);
        }

        for route in &mut in_force {
            if let Some(switched) = early.iter().find(|it| it.has_same_name(route)) {
                route.clone_from(switched);
            }
        }
        for route in early.into_iter().chain(lone_routes(&self.state, service, &in_force)) {
            interim.retain(|it| !it.has_same_name(&route));
            interim.push(route);
        }
        self.amend_service(id, |it| it.interim_routes = interim);
    }
}

/// Returns the routes that an unfinished release adds, or turns into or from a redirect, if they cannot wait for its
/// success: no other revision serves, and a route that it drops no longer works as before.
fn early_routes(state: &State, service: &Service) -> Vec<RouteSpec> {
    let Some(spec) = only_release(state, service).filter(|it| route_needing_fit(service, it).is_some()) else {
        return Vec::new();
    };

    let in_force = service.guarded_routes();
    let is_new = |route: &&RouteSpec| {
        let mut same = in_force.iter().filter(|it| it.has_same_name(route));
        same.all(|it| it.redirect.is_some() != route.redirect.is_some())
    };
    // A reserve does not hold its hosts.
    let is_own = |route: &&RouteSpec| {
        service.claimed_routes().any(|it| it.host == route.host)
            && service.incoming.routes.iter().all(|it| !it.has_same_name(route))
    };
    let new = spec.routes.iter().filter(is_new).filter(is_own);
    new.filter(|route| state.takes_no_foreign_requests(service, &in_force, route)).cloned().collect()
}

/// Returns the candidate, or the one that it has replaced, if the tasks of no other revision get requests.
fn only_release<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    let serving = service.serving().filter(|_| service.stable().is_none())?;
    if let Some(lone) = service.lone_revision() {
        return (lone.spec_version > serving.spec_version).then_some(&lone.spec);
    }

    let live = state.tasks_of(service.id).filter(|task| task.is_live());
    let (own, others): (Vec<&Task>, Vec<&Task>) = live.partition(|task| task.spec_version == service.spec_version);
    let is_alone = !own.is_empty() && others.iter().all(|task| !task.status.is_serving());
    (is_alone && !service.has_old_rules).then_some(&service.spec)
}

/// Returns whether the service's candidate needs protection that an outgoing route of its serving revision lacks.
pub(super) fn inherits_protection(service: &Service) -> bool {
    let gains = |route: &RouteSpec| {
        let held = service.held_routes.get(&route.name()).filter(|it| it.spec_version == service.serving_version());
        held.and_then(|it| it.destination.as_ref()).is_some_and(|it| loses_protection(it, route))
    };
    service.has_candidate() && service.outgoing.routes.iter().any(gains)
}

/// Returns whether an outgoing route leads to a port that an update has left only to routes with rules that it lacks.
fn bypasses_rules_of_port(service: &Service, outgoing: &RouteSpec) -> bool {
    let on_port = || service.spec.routes.iter().filter(|it| it.redirect.is_none() && it.target == outgoing.target);
    let is_added = |route: &RouteSpec| !service.serving_spec().routes.contains(route);
    // The handover can outlast the update.
    let was_closed = service.interim_routes.iter().any(|it| it.has_same_name(outgoing) && it.is_closed());

    on_port().all(|it| loses_protection(it, outgoing)) && on_port().any(|it| was_closed || is_added(it))
}

/// Returns `service` and the rest of its stack, as they are in `state`.
fn members<'a>(state: &'a State, service: &'a Service) -> Vec<&'a Service> {
    match &service.spec.stack {
        Some(member) => state.services_of_stack(&member.stack).filter(|it| !it.removing).collect(),
        None => state.services.get(&service.id).into_iter().collect(),
    }
}

/// Returns the spec versions whose tasks get requests, or will once they run.
fn reachable_versions(state: &State, service: &Service) -> BTreeSet<u64> {
    let live = state.tasks_of(service.id).filter(|it| it.is_live()).map(|it| it.spec_version);
    let versions = live.chain([service.spec_version, service.serving_version()]);
    versions.filter(|it| !service.withholds_requests(*it)).collect()
}

/// Returns the protected routes of the service's stack by name, except those whose authentication service is gone.
fn usable_rules(state: &State, service: &Service) -> BTreeMap<String, RouteSpec> {
    let is_usable = |route: &RouteSpec| {
        route.is_protected() && auth_name(route).is_none_or(|name| state.auth_service(service, name).is_some())
    };
    let routes = members(state, service).into_iter().flat_map(Service::served_routes);
    routes.filter(is_usable).map(|it| (it.name(), it)).collect()
}

fn auth_name(route: &RouteSpec) -> Option<&str> {
    route.options.forward_auth.as_ref().map(|auth| auth.service.as_str())
}

/// Returns whether the authentication service `name` has its own routes, and a ready task of its serving spec.
fn auth_works(state: &State, user: &Service, name: &str) -> bool {
    state.auth_service(user, name).filter(|auth| !auth.awaits_traffic()).is_some_and(|auth| {
        let version = auth.serving_version();
        state.tasks_of(auth.id).any(|it| it.is_live() && it.status.is_serving() && it.spec_version == version)
    })
}

/// Undoes a change of the authentication service, and restores the rules that it was to replace. The new identity
/// headers stay listed, so that a client cannot send them.
fn keep_rules(route: &mut RouteSpec, old: &RouteSpec) {
    route.options.forward_auth = None;
    let new = route.clone();
    route.add_protection(old);
    route.add_protection(&new);
}
