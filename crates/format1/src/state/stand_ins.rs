//! Fits the routes in force to a revision that gets their requests, but does not declare them.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::route_lookup::{find_route, loses_protection, matching_names};
use crate::model::{RouteSpec, Service, ServiceSpec, StandIn};

use super::State;

impl State {
    /// Returns whether a `route` can join those `in_force` without taking requests from a closed path or from another
    /// service.
    pub(crate) fn takes_no_foreign_requests(
        &self,
        service: &Service,
        in_force: &[RouteSpec],
        route: &RouteSpec,
    ) -> bool {
        let names = matching_names(&route.name());
        let mut narrower = names.iter().take_while(|name| in_force.iter().all(|it| it.name() != **name));
        !narrower.any(|name| service.closed_routes.contains(name) || self.is_served_by_other(service, name))
    }

    fn is_served_by_other(&self, service: &Service, name: &str) -> bool {
        let named = RouteSpec::named(name);
        let serves = |other: &Service| other.guarded_routes().iter().any(|it| it.has_same_name(&named));
        let mut claims = self.routes_of_host(&named.host).filter(|(_, it)| it.path == named.path);
        claims.any(|(other, _)| other.id != service.id && !other.removing && serves(other))
    }
}

/// Returns the routes that must replace or narrow those `in_force` that a later revision than the serving one drops,
/// before their requests may reach its tasks. `own` are the routes of that revision.
pub(crate) fn fit_dropped_routes(service: &Service, in_force: &[RouteSpec], own: &[RouteSpec]) -> Vec<RouteSpec> {
    let forwarded = |routes: &[RouteSpec]| {
        BTreeSet::from_iter(routes.iter().filter(|it| it.redirect.is_none()).map(RouteSpec::name))
    };
    let (old, new) = (forwarded(&service.serving_spec().routes), forwarded(own));
    // An outgoing route has to work until another service takes it.
    let dropped = &(&old - &new) - &forwarded(&service.outgoing.routes);
    if dropped.is_empty() {
        return Vec::new();
    }

    let table = BTreeMap::from_iter(in_force.iter().map(|it| (it.name(), it)));
    let fit = |route: RouteSpec| {
        let name = route.name();
        let wider = find_route(&table, &name).filter(|it| dropped.contains(&it.name()))?;

        // New rules would replace the route's own, and a node has only the password files that a host has declared.
        let has_file = own.iter().any(|it| it.host == route.host && it.basic_auth == route.basic_auth);
        let is_closed = loses_protection(&route, wider) && (wider.is_protected() || !has_file);
        Some(if is_closed { wider.closed(&name) } else { route })
    };

    // A new name counts as new even if it is served already.
    let added = &new - &old;
    let earlier = Vec::from_iter(in_force.iter().filter(|it| !added.contains(&it.name())).cloned());
    StandIn::new(&earlier, own, true).routes.into_iter().filter_map(fit).collect()
}

/// Returns an active route that the `later` revision drops, and whose requests must not reach its tasks as they are.
pub(crate) fn route_needing_fit(service: &Service, later: &ServiceSpec) -> Option<RouteSpec> {
    if service.serving_spec().routes == later.routes {
        return None;
    }
    fit_dropped_routes(service, &Vec::from_iter(service.active_routes().cloned()), &later.routes).into_iter().next()
}
