//! Warns about changes after which the access rules of a route are not those that a user would expect (ADR 111).

use std::collections::{BTreeMap, BTreeSet};

use model::route_lookup::{loses_protection, matching_names};
use model::{RouteSpec, Service};

use crate::state::State;

/// Returns the warnings for a service that has new routes or a new version, or that has been removed.
pub(super) fn of_service(after: &State, old: &Service, new: &Service) -> Vec<String> {
    let is_leaving = |it: &Service| it.removing || it.retiring;
    let is_same = old.spec.routes == new.spec.routes && old.spec_version == new.spec_version;
    if is_same && is_leaving(old) == is_leaving(new) || old.removing {
        return Vec::new();
    }

    let staying = visible_services(after, new).filter(|it| !is_leaving(it) || it.id == new.id && is_leaving(old));
    let declared = BTreeMap::from_iter(staying.flat_map(|it| &it.spec.routes).map(|route| (route.name(), route)));

    let mut warnings = Vec::from_iter(old.served_routes().iter().filter_map(|route| lost_rules(route, &declared)));

    let is_changed = |route: &&RouteSpec| route.is_protected() && !old.spec.routes.contains(route);
    for route in new.spec.routes.iter().filter(is_changed) {
        warnings.extend(waiting_rules(after, old, new, route));
    }
    if new.spec.routes.iter().any(|route| is_changed(&route)) {
        warnings.extend(waiting_open_routes(old, new));
    }
    warnings
}

/// Returns the routed services that may appear in a warning. A deployer must not learn the routes of other stacks.
fn visible_services<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Service> {
    let is_visible =
        |it: &&Service| service.confined_to().is_none() || it.spec.owning_stack() == service.spec.owning_stack();
    state.routed_services().filter(is_visible)
}

/// Warns if a protected route becomes public, or ends and will be closed.
fn lost_rules(route: &RouteSpec, declared: &BTreeMap<String, &RouteSpec>) -> Option<String> {
    let name = route.name();
    let next = matching_names(&name).iter().find_map(|it| declared.get(it))?;
    if !loses_protection(route, next) {
        return None;
    }

    if next.has_same_name(route) {
        return (!next.is_protected()).then(|| format!("route {name} loses its access rules, and becomes public"));
    }
    Some(format!(
        "route {name} ends, and route {} lacks its access rules: unless this undoes a failed release, it answers 403 \
         until you declare it again, with or without rules",
        next.name()
    ))
}

/// Warns if a rule is added to a route whose requests another service still gets.
fn waiting_rules(after: &State, old: &Service, new: &Service, route: &RouteSpec) -> Option<String> {
    let waits = |it: &Service| it.incoming.routes.iter().any(|own| own.has_same_name(route));
    if !waits(old) || !waits(new) {
        return None;
    }

    let name = route.name();
    let served = visible_services(after, new).flat_map(|it| it.served_routes().into_iter().map(move |own| (it, own)));
    let served = BTreeMap::from_iter(served.map(|(service, own)| (own.name(), (service, own))));
    let (holder, current) = matching_names(&name).iter().find_map(|it| served.get(it))?;

    loses_protection(route, current).then(|| {
        format!(
            "the access rules of route {name} do not apply yet, because service {} has its requests until service {} \
             works; to apply them now, deploy the stack with that route and its rules on the first service",
            holder.spec.name, new.spec.name
        )
    })
}

/// Warns about the public routes that an unfinished update adds, which `orca route ls` does not show as served.
fn waiting_open_routes(old: &Service, new: &Service) -> Option<String> {
    let is_waiting = |route: &&RouteSpec| new.active_routes().all(|own| !own.has_same_name(route));
    let open = new.spec.routes.iter().filter(|it| !it.is_protected() && it.redirect.is_none());
    let names = Vec::from_iter(open.filter(|it| old.spec.routes.contains(it)).filter(is_waiting).map(RouteSpec::name));

    (!names.is_empty()).then(|| {
        format!(
            "the unfinished update of service {} also adds routes without access rules: {}",
            new.spec.name,
            names.join(", ")
        )
    })
}

/// Warns if an exact host gets the requests for a protected path of a wildcard, and `service` has either route.
pub(super) fn overridden_wildcard(state: &State, service: &Service) -> Option<String> {
    if service.spec.routes.is_empty() {
        return None;
    }

    let visible = visible_services(state, service).filter(|it| !it.removing && !it.retiring);
    let routes =
        BTreeMap::from_iter(visible.flat_map(|it| it.spec.routes.iter().map(move |own| (own.name(), (it.id, own)))));
    let hosts = BTreeSet::from_iter(routes.values().map(|(_, it)| it.host.as_str()));

    routes.iter().filter(|(_, (_, it))| it.is_protected()).find_map(|(wildcard, (owner, protected))| {
        let parent = protected.host.strip_prefix("*.")?;
        let mut covered = hosts.iter().filter(|host| host.split_once('.').is_some_and(|(_, rest)| rest == parent));
        covered.find_map(|host| {
            let name = format!("{host}{}", protected.path);
            let (other, exact) = matching_names(&name).iter().find_map(|it| routes.get(it).copied())?;
            let is_exposed = exact.path != protected.path && loses_protection(protected, exact);

            (is_exposed && [*owner, other].contains(&service.id)).then(|| {
                format!(
                    "the access rules of route {wildcard} do not apply to {name}, because an exact host takes \
                     precedence; add a route for {name} with the rules that it needs"
                )
            })
        })
    })
}

/// Warns if an update or a rollback names an authentication service that a protected route cannot switch to.
pub(super) fn missing_auth_service(state: &State, old: &Service, new: &Service) -> Option<String> {
    let was_protected = |route: &&RouteSpec| old.active_routes().any(|it| it.has_same_name(route) && it.is_protected());
    let mut declared = new.spec.routes.iter().filter(was_protected).filter_map(|it| it.options.forward_auth.as_ref());
    // The same release may add the route that answers.
    let is_declared = |name| state.permitted_auth_service(new, name).is_some_and(|it| it.spec.auth_check().is_some());
    let name =
        &declared.find(|auth| state.auth_service(new, &auth.service).is_none() && !is_declared(&auth.service))?.service;

    Some(format!(
        "service {} cannot use forward_auth service {name}, which is missing, is not shared or has no route with \
         answers_forward_auth; its routes keep their current authentication until you deploy that service",
        new.spec.name
    ))
}

/// Warns if a service that routes still ask is removed, or rolled back to a version without `answers_forward_auth`.
pub(super) fn dropped_auth_route(before: &State, after: &State, old: &Service, new: &Service) -> Option<String> {
    let answers = |service: &Service| !service.removing && !service.retiring && service.spec.auth_check().is_some();
    let still_asks = |user: &Service| {
        let mut declared = user.spec.routes.iter().filter_map(|route| route.options.forward_auth.as_ref());
        let selects = |name: &str| before.permitted_auth_service(user, name).is_some_and(|it| it.id == new.id);
        !user.removing && !user.retiring && declared.any(|auth| selects(&auth.service))
    };

    (answers(old) && !answers(new) && after.routed_services().any(still_asks)).then(|| {
        format!(
            "service {} stops answering forward_auth, so the routes that still ask it may deny every request; \
             `orca route ls` lists them",
            new.spec.name
        )
    })
}

/// Warns if the rollback of a service brings back a certificate that its `backend_ca` had lost.
pub(super) fn restored_ca(before: &State, old: &Service, new: &Service) -> Option<String> {
    let trusted = before.trusted_cas(old);
    let is_replaced = |id| before.secret(id).is_some_and(|ca| ca.superseded) && !trusted.contains(&id);
    let name = new.spec.narrowed_backend_ca(&old.spec).filter(|_| new.spec.backend_ca_ids().any(is_replaced))?;

    Some(format!(
        "service {} trusts the earlier version of backend_ca {name} again, until its next deployment succeeds",
        new.spec.name
    ))
}

/// Warns if the rollback of a stack returns to a revision without the CA that verified it.
pub(super) fn replaced_ca(before: &State, after: &State, new: &Service) -> Option<String> {
    let stack = &new.spec.stack.as_ref()?.stack;
    let earlier = before.releases.get(stack)?;
    let rollback =
        after.releases.get(stack)?.back().filter(|it| earlier.iter().all(|known| known.number < it.number))?;

    let restored = earlier.iter().find(|release| release.number == rollback.rollback_of)?;
    let name = restored.services.iter().find(|spec| spec.name == new.spec.name)?.narrowed_backend_ca(&new.spec)?;
    Some(format!(
        "backend_ca {name} has lost a certificate since this revision of service {} was deployed, and is not rolled \
         back: if its tasks need that certificate, the rollback fails unless you first deploy a file that has it",
        new.spec.name
    ))
}
