//! Chooses the service, the revision and the route of a request while a rollout makes them depend on tasks.
//!
//! The choice precedes every rule. A route's balancer has only the tasks of its [set](super::RouteSet), so a request
//! reaches a task only through a route of that task's own revision.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use model::RouteTls;

use super::Route;
use crate::balancer::draw;
use crate::headers;
use crate::rejection::Rejection;

/// What the choice of a route depends on.
pub struct Lookup<'a> {
    pub path: &'a str,
    pub headers: &'a HeaderMap,
    /// Whether the connection to this proxy uses TLS.
    pub is_tls: bool,
    pub ejection_time: Duration,
}

impl Route {
    /// Returns whether some requests that match the route first may belong to another one.
    pub(super) fn is_conditional(&self) -> bool {
        !self.set.is_only() || !self.is_in_force(&HeaderMap::new())
    }

    /// Returns the key of the order of preference: the exact host before its wildcard, and then the longest prefix.
    pub(super) fn rank(&self) -> (bool, Reverse<usize>) {
        (self.spec.host.starts_with('*'), Reverse(self.prefix.depth()))
    }

    /// Returns whether the route takes a request from the wider routes of other services.
    fn is_in_force(&self, headers: &HeaderMap) -> bool {
        let is_established = self.set.is_stable && !self.set.is_new;
        !self.is_yielded && (is_established || self.spec.is_protected() || self.balancer.has_task(headers))
    }

    fn has_same_set(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.set, &other.set)
    }

    /// Returns whether the request has the sticky cookie of an available task of this route.
    fn has_sticky_task(&self, headers: &HeaderMap, ejection_time: Duration) -> bool {
        let cookie = self.spec.sticky_cookie.as_ref().and_then(|name| headers::cookie(headers, name));
        let choice = cookie.and_then(|cookie| self.balancer.sticky(cookie));
        choice.is_some_and(|choice| choice.backend.is_available(ejection_time))
    }
}

/// Returns the route of a request. `routes` are sorted by [`Route::rank`].
pub fn route<'r>(routes: &'r [Arc<Route>], lookup: &Lookup<'_>) -> Result<&'r Arc<Route>, Rejection> {
    let mut candidates = candidates(routes, lookup);

    // A revision without TLS has no route for this connection.
    let has_tls = |route: &&Arc<Route>| route.spec.tls != RouteTls::Off;
    if lookup.is_tls && candidates.iter().any(has_tls) {
        candidates.retain(has_tls);
    }
    let route = revision(&candidates, lookup.headers, lookup.ejection_time).ok_or(Rejection::NoRoute)?;

    // The tasks still serve a path that their service has yielded, so no spelling of it may evade its rules.
    let rivals = routes.iter().filter(|other| {
        if other.set.service == route.set.service {
            other.has_same_set(route) && (!other.is_yielded || other.spec.is_protected())
        } else {
            other.is_in_force(lookup.headers)
        }
    });
    if route.prefix.depth() == 0 && rivals.clone().count() == 1 {
        return Ok(route);
    }

    let preferred = rivals.take_while(|other| other.rank() < route.rank());
    if route.is_ambiguous(lookup.path, preferred) { Err(Rejection::InvalidPath) } else { Ok(route) }
}

/// Finds the service of a request, and returns the first matching route of each of its sets.
fn candidates<'r>(routes: &'r [Arc<Route>], lookup: &Lookup<'_>) -> Vec<&'r Arc<Route>> {
    let mut matching = routes.iter().filter(|route| !route.is_yielded && route.prefix.strip(lookup.path).is_some());
    let Some(first) = matching.clone().find(|route| route.is_in_force(lookup.headers)) else {
        return Vec::from_iter(matching.find(|route| route.set.is_stable));
    };

    let mut candidates: Vec<&Arc<Route>> = Vec::new();
    for route in matching {
        if route.set.service != first.set.service {
            // The remaining sets leave this request to the other service.
            if route.is_in_force(lookup.headers) {
                break;
            }
        } else if !candidates.iter().any(|known| known.has_same_set(route)) {
            candidates.push(route);
        }
    }
    candidates
}

/// Chooses among routes of one service that belong to different sets. Without a ready task, the stable one answers.
pub fn revision<'r>(
    candidates: &[&'r Arc<Route>],
    headers: &HeaderMap,
    ejection_time: Duration,
) -> Option<&'r Arc<Route>> {
    if let [only] = candidates {
        return Some(only);
    }

    let ready = Vec::from_iter(candidates.iter().copied().filter(|route| route.balancer.has_task(headers)));
    let canary = ready.iter().copied().find(|route| !route.balancer.canary.backends.is_empty());
    let forced = canary.filter(|route| route.balancer.is_preview(headers) || route.set.canary_weight == 100);

    forced
        .or_else(|| ready.iter().copied().find(|route| route.has_sticky_task(headers, ejection_time)))
        .or_else(|| by_share(&ready, canary, ejection_time))
        .or_else(|| candidates.iter().copied().find(|route| route.set.is_stable))
        .or_else(|| candidates.first().copied())
}

/// Gives the canary its share of the requests, and divides the rest in proportion to the other tasks.
fn by_share<'r>(
    ready: &[&'r Arc<Route>],
    canary: Option<&'r Arc<Route>>,
    ejection_time: Duration,
) -> Option<&'r Arc<Route>> {
    // A retry cannot change the revision, so tasks that refuse connections count only if all do.
    let tasks = |route: &'r Arc<Route>| route.balancer.stable.backends.iter();
    let has_available = ready.iter().copied().flat_map(tasks).any(|task| task.is_available(ejection_time));
    let count = |route| tasks(route).filter(|task| !has_available || task.is_available(ejection_time)).count() as u64;

    let mut shares = Vec::from_iter(ready.iter().map(|&route| (route, count(route))));
    if let Some(canary) = canary {
        let weight = u64::from(canary.set.canary_weight);
        let replicas: u64 = shares.iter().map(|(_, share)| share).sum();
        shares.iter_mut().for_each(|(_, share)| *share *= 100 - weight);
        shares.push((canary, weight * replicas.max(1)));
    }

    let mut point = draw(&ready.first()?.set.turn, shares.iter().map(|(_, share)| share).sum());
    for (route, share) in shares {
        if point < share {
            return Some(route);
        }
        point -= share;
    }
    None
}
