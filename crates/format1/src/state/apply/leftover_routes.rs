//! Keeps the routes of a [leftover](crate::model::Service::leftovers) in step with the active ones.
//!
//! A change that replaces no task is meant for its tasks too, so the latest rule must still protect them when a later
//! release drops it, under whichever name that release gives them requests.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::RouteSpec;
use crate::model::route_lookup::{find_route, matching_names};

/// A revision with this many routes gains no more.
pub(super) const ROUTES_MAX: usize = 256;

/// Adds the routes through which a leftover would now be `served`, and their rules, to its `own`.
pub(super) fn adopt_routes(own: &mut Vec<RouteSpec>, served: &[RouteSpec], active: &[RouteSpec]) {
    if own.len() > ROUTES_MAX {
        own.retain(|it| served.iter().any(|route| route.has_same_name(it)));
    }
    served.iter().for_each(|route| adopt(own, route));

    // A former host would otherwise pass its weaker rules to the next new one.
    let is_former = |host: &String| active.iter().all(|it| it.host != *host);
    for host in BTreeSet::from_iter(own.iter().map(|it| it.host.clone()).filter(is_former)) {
        for route in served.iter().filter(|it| it.is_protected()) {
            let table = BTreeMap::from_iter(own.iter().map(|it| (it.name(), it)));
            let wider = find_route(&table, &format!("{host}{}", route.path)).filter(|it| it.leads_to(route.target));
            let Some(wider) = wider.filter(|_| own.len() <= ROUTES_MAX) else { continue };

            let mut alias = RouteSpec { host: host.clone(), path: route.path.clone(), ..RouteSpec::clone(wider) };
            alias.strip_path &= wider.path == route.path;
            alias.add_protection(route);
            adopt(own, &alias);
        }
    }
}

fn adopt(own: &mut Vec<RouteSpec>, route: &RouteSpec) {
    match own.iter_mut().find(|it| it.has_same_name(route)) {
        Some(known) => known.add_protection(route),
        None => {
            let mut added = route.clone();
            added.options.answers_forward_auth = None;
            own.push(added);
        }
    }
}

/// Renames each of the `own` routes that an `active` one has replaced, if both strip their paths. A task receives the
/// same requests from either.
pub(super) fn follow_renamed_prefixes(own: &mut [RouteSpec], active: &[RouteSpec]) {
    let is_within = |it: &RouteSpec, wider: &RouteSpec| matching_names(&it.name()).contains(&wider.name());

    for route in active.iter().filter(|it| it.strip_path) {
        if own.iter().any(|it| is_within(route, it)) {
            continue;
        }

        let is_replaced = |(_, old): &(usize, &RouteSpec)| {
            old.strip_path
                && old.leads_to(route.target)
                && active.iter().all(|it| !it.has_same_name(old))
                && own.iter().all(|it| it.has_same_name(old) || !is_within(it, old))
        };
        let replaced = own.iter().enumerate().filter(is_replaced).max_by_key(|(_, it)| it.is_protected());
        if let Some((index, _)) = replaced {
            own[index].host.clone_from(&route.host);
            own[index].path.clone_from(&route.path);
        }
    }
}
