//! Fits the routes in force to a revision that answers their requests, but has declared other routes.

use std::collections::{BTreeMap, BTreeSet};

use super::RouteSpec;
use super::route_lookup::{find_route, loses_protection, matching_names};

/// The most combinations of a host and a path that are examined. Beyond it, the hosts concerned are closed.
const COMBINATIONS_MAX: usize = 256;

type Table<'a> = BTreeMap<String, &'a RouteSpec>;

/// The changes that let a revision serve the routes in force.
#[derive(Default, PartialEq, Eq)]
pub struct StandIn {
    /// These replace the routes of the same name, or are added below one. They match no further requests.
    pub routes: Vec<RouteSpec>,
    /// Whether they deny requests that the routes in force admit.
    pub is_stricter: bool,
}

impl StandIn {
    /// Returns the changes to the routes `in_force` that give each request the target and the access rules of `own`,
    /// and close the paths that `own` does not forward. Such a path counts as an alias of the same path on a new host,
    /// as it does while an update renames it. A host that `own` lacks is also an alias of the others on its port. Of
    /// two rules of one kind, that of `own` applies only if it `is_newest`, except that it still narrows an `allow`
    /// list with which it overlaps.
    pub fn new(in_force: &[RouteSpec], own: &[RouteSpec], is_newest: bool) -> Self {
        let in_force = Table::from_iter(in_force.iter().map(|it| (it.name(), it)));
        let own = Table::from_iter(own.iter().filter(|it| it.redirect.is_none()).map(|it| (it.name(), it)));
        let own_hosts = BTreeSet::from_iter(own.values().map(|it| it.host.as_str()));
        let own_paths = BTreeSet::from_iter(own.values().map(|it| it.path.as_str()));

        // Without a route for all of such a host, its requests can match routes that have another host.
        let partial = BTreeSet::from_iter(in_force.values().map(|it| &it.host).filter(|it| !own.contains_key(*it)));
        let is_bounded = partial.len() * own_paths.len() <= COMBINATIONS_MAX;
        let combined = partial.iter().flat_map(|host| own_paths.iter().map(move |path| format!("{host}{path}")));
        let mut names = BTreeSet::from_iter(in_force.keys().chain(own.keys()).cloned());
        names.extend(combined.take(COMBINATIONS_MAX));

        let declared = |name: &str, wider: &RouteSpec| {
            let RouteSpec { host, path, .. } = RouteSpec::named(name);
            if partial.contains(&host) && !is_bounded {
                return None;
            }

            let is_dropped = matching_names(&host).iter().all(|it| !own_hosts.contains(it.as_str()));
            let is_alias =
                |it: &&RouteSpec| !in_force.contains_key(&it.name()) || is_dropped && it.target == wider.target;
            let distance =
                |it: &&RouteSpec| (loses_protection(it, wider), it.target != wider.target, loses_protection(wider, it));

            let on_hosts = own_hosts.iter().filter_map(|host| find_route(&own, &format!("{host}{path}")).copied());
            find_route(&own, name).copied().or_else(|| {
                let aliases = Vec::from_iter(on_hosts.filter(is_alias));
                let best = aliases.iter().copied().min_by_key(distance)?;
                // A guess could send visitors to another application.
                aliases.iter().all(|it| it.target == best.target || distance(it) > distance(&best)).then_some(best)
            })
        };

        let mut changes = Self::default();
        for name in names {
            let Some(wider) = find_route(&in_force, &name).filter(|it| it.redirect.is_none()) else { continue };
            let declared = declared(&name, wider);
            changes.is_stricter |= declared.is_none_or(|it| loses_protection(it, wider));

            let route = declared.map_or_else(|| wider.closed(&name), |it| fit(wider, it, &name, is_newest));
            changes.routes.extend(Some(route).filter(|it| it != *wider));
        }
        changes
    }
}

/// Returns the route for `name`, whose requests `wider` gets and a revision would get through `declared`.
fn fit(wider: &RouteSpec, declared: &RouteSpec, name: &str, is_newest: bool) -> RouteSpec {
    let RouteSpec { host, path, .. } = RouteSpec::named(name);
    let strip_path = declared.strip_path && declared.path == path;
    let mut route = RouteSpec { host, path, strip_path, ..wider.clone() };

    route.add_protection(declared);
    if !is_newest {
        route.add_protection(wider);
        route.allow = declared.common_clients(wider).unwrap_or(route.allow);
    }
    route.copy_target(declared);
    route
}
