//! Decides which requests reach the tasks of a service's reserve, and of revisions that have ended.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::route_lookup::{find_route, matching_names};
use crate::model::{NodeState, Revision, RevisionOutcome, RouteSpec, Service, ServiceId, ServiceSpec, StandIn, Task};

use super::Draft;
use super::leftover_routes::{ROUTES_MAX, adopt_routes, follow_renamed_prefixes};
use crate::state::{Event, State};

impl Draft<'_> {
    /// Computes [`Service::leftovers`]. The entry that ends a revision is the last chance to keep its routes.
    pub(super) fn record_leftovers(&mut self, before: &State, id: ServiceId) {
        let Some((was, service)) = before.services.get(&id).zip(self.state.services.get(&id)) else { return };
        // Most entries only report on tasks, of which a service may have thousands.
        if !service.spec.is_swarm() || service.leftovers.is_empty() && !self.events.contains(&Event::Service(id)) {
            return;
        }

        let tasks = self.state.tasks_of(id).filter(|task| task.spec_version != service.spec_version);
        let may_serve = tasks.filter(|task| task.is_live() || !task.status.state.is_terminal());
        let versions = BTreeSet::from_iter(may_serve.map(|task| task.spec_version));

        let active = Vec::from_iter(service.active_routes().cloned());
        let mut leftovers = Vec::from_iter(versions.into_iter().filter_map(|version| leftover(was, service, version)));
        for leftover in &mut leftovers {
            follow_renamed_prefixes(&mut leftover.spec.routes, &active);
            let served = routes_when_alone(leftover, &active);
            adopt_routes(&mut leftover.spec.routes, &served, &active);
        }
        leftovers.retain(|it| {
            it.spec.routes.len() != active.len() || it.spec.routes.iter().any(|own| !active.contains(own))
        });
        if leftovers != service.leftovers {
            self.amend_service(id, |it| it.leftovers = leftovers);
        }
    }

    /// Computes [`Service::unfit_versions`], and then [`Service::lone_version`].
    pub(super) fn fit_displaced_revisions(&mut self, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        let unfit = unfit_versions(&self.state, service);
        if unfit != service.unfit_versions {
            self.amend_service(id, |it| it.unfit_versions = unfit);
        }

        let Some(service) = self.state.services.get(&id) else { return };
        let lone = lone_version(&self.state, service).unwrap_or(0);
        if lone != service.lone_version {
            self.amend_service(id, |it| it.lone_version = lone);
        }
    }
}

/// Returns the routes and ports of the tasks of `version`, if their update has finished or been replaced.
fn leftover(was: &Service, service: &Service, version: u64) -> Option<Revision> {
    let is_reserve = service.reserve.as_ref().is_some_and(|it| it.spec_version == version);
    if let Some(known) = service.leftovers.iter().find(|it| it.spec_version == version) {
        return (!service.has_revision(version) && !is_reserve).then(|| known.clone());
    }
    if running_revision(service, version).is_some() {
        return None;
    }

    let record = |routes, spec: &ServiceSpec, outcome| {
        let spec = ServiceSpec { routes, ports: spec.ports.clone(), ..ServiceSpec::default() };
        Revision { spec, spec_version: version, outcome }
    };
    Some(match running_revision(was, version) {
        Some((spec, outcome)) => record(spec.routes.clone(), spec, outcome),
        // A revision that ended earlier without a record has had the active routes until now.
        None => record(was.active_routes().cloned().collect(), was.serving_spec(), RevisionOutcome::Replaced),
    })
}

/// Returns the spec and the outcome of `version`, unless its update has finished or been replaced.
fn running_revision(service: &Service, version: u64) -> Option<(&ServiceSpec, RevisionOutcome)> {
    if version == service.spec_version {
        return Some((&service.spec, RevisionOutcome::Replaced));
    }

    let is_rolling = service.has_candidate() || service.update.as_ref().is_some_and(|it| !it.state.is_finished());
    let mut earlier = service.previous.iter().filter(|_| is_rolling).chain(&service.reserve);
    earlier.find(|it| it.spec_version == version).map(|it| (&it.spec, it.outcome))
}

/// Returns whether the active routes of `service` reach a task only on the ports and paths, and with the rules, of its
/// `own` routes, and whether it answers the same checks of `forward_auth`.
fn fits(service: &Service, own: &[RouteSpec]) -> bool {
    let in_force = Vec::from_iter(service.active_routes().cloned());
    let table = BTreeMap::from_iter(in_force.iter().map(|it| (it.name(), it)));
    let changes = StandIn::new(&in_force, own, false);
    let is_forwarded_alike = |route: &RouteSpec| {
        let actual = find_route(&table, &route.name());
        actual.is_some_and(|it| it.target == route.target && it.strip_path == route.strip_path)
    };

    let auth_check = |routes: &[RouteSpec]| routes.iter().find_map(RouteSpec::auth_check);
    let answers_checks = auth_check(&in_force).is_none_or(|check| auth_check(own) == Some(check));
    let is_stricter = changes.is_stricter || !identity_headers(own).is_subset(&identity_headers(&in_force));
    in_force.is_empty() || answers_checks && !is_stricter && changes.routes.iter().all(is_forwarded_alike)
}

/// Returns the reserve if it has tasks that clients could reach, and no other role.
fn running_reserve<'a>(state: &State, service: &'a Service) -> Option<&'a Revision> {
    service.reserve.as_deref().filter(|reserve| {
        ![service.spec_version, service.serving_version()].contains(&reserve.spec_version)
            && (service.is_routed() || !service.endpoint.ports.is_empty())
            && state.tasks_of(service.id).any(|task| task.is_live() && task.spec_version == reserve.spec_version)
    })
}

fn unfit_versions(state: &State, service: &Service) -> BTreeSet<u64> {
    // Other ports make the routes follow the revision with more tasks, except during a canary release.
    let reserve = running_reserve(state, service).filter(|reserve| {
        stand_in(reserve, &service.guarded_routes()).is_stricter
            || service.stable().is_some() && !fits(service, &reserve.spec.routes)
    });
    let leftovers = service.leftovers.iter().filter(|it| !fits(service, &it.spec.routes));
    reserve.into_iter().chain(leftovers).map(|it| it.spec_version).collect()
}

/// Returns the reserve if no other revision works, or else the leftover with the most tasks if none at all does.
fn lone_version(state: &State, service: &Service) -> Option<u64> {
    let reserve = running_reserve(state, service).map(|it| it.spec_version);
    if reserve.is_none() && service.leftovers.is_empty() {
        return None;
    }

    let serves = |task: &&Task| {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        task.is_live() && task.status.is_serving() && node.is_some_and(|it| it.state != NodeState::Down)
    };
    let serving = Vec::from_iter(state.tasks_of(service.id).filter(serves));
    let count = |version| serving.iter().filter(|task| task.spec_version == version).count();

    let has_share = |task: &Task| !task.is_canary() || service.traffic_split().is_none_or(|split| split.weight > 0);
    let reached = serving.iter().filter(|task| has_share(task) && !service.is_unfit(task.spec_version));
    let reached = BTreeSet::from_iter(reached.map(|task| task.spec_version));

    // A revision that keeps crashing serves for moments, and must not take all requests from the reserve each time.
    let is_down = |version| version == service.serving_version() && service.is_paused() && service.is_serving_down();
    if let Some(reserve) = reserve.filter(|version| count(*version) > 0) {
        return reached.iter().all(|version| *version == reserve || is_down(*version)).then_some(reserve);
    }

    // An outage must not look like a denial.
    let can_serve = |it: &&Revision| {
        reached.is_empty() && count(it.spec_version) > 0 && !routes_when_alone(it, &service.guarded_routes()).is_empty()
    };
    service.leftovers.iter().filter(can_serve).map(|it| it.spec_version).max_by_key(|version| count(*version))
}

/// Returns the routes through which requests would reach `revision` if it served alone.
fn routes_when_alone(revision: &Revision, in_force: &[RouteSpec]) -> Vec<RouteSpec> {
    let changed = stand_in(revision, in_force).routes;
    let kept = in_force.iter().filter(|it| changed.iter().all(|new| !new.has_same_name(it)));
    kept.chain(&changed).filter(|it| it.redirect.is_none() && !it.is_closed()).cloned().collect()
}

/// Returns the routes that replace or narrow those `in_force` while a revision is [alone](Service::lone_version).
pub(super) fn lone_routes(state: &State, service: &Service, in_force: &[RouteSpec]) -> Vec<RouteSpec> {
    let Some(lone) = service.lone_revision() else { return Vec::new() };

    let routes = stand_in(lone, in_force).routes;
    routes.into_iter().filter(|route| state.takes_no_foreign_requests(service, in_force, route)).collect()
}

fn stand_in(revision: &Revision, in_force: &[RouteSpec]) -> StandIn {
    let mut changes = StandIn::new(in_force, &revision.spec.routes, revision.outcome == RevisionOutcome::Rejected);

    // The revision trusts these on all its routes, also if the one that lists them is not in force.
    let trusted = identity_headers(&revision.spec.routes);
    if !trusted.is_empty() {
        changes.is_stricter |= !trusted.is_subset(&identity_headers(in_force));
        let is_kept =
            |it: &&RouteSpec| it.redirect.is_none() && !changes.routes.iter().any(|new| new.has_same_name(it));
        let kept = Vec::from_iter(in_force.iter().filter(is_kept).cloned());

        changes.routes.extend(kept);
        changes.routes.iter_mut().for_each(|it| it.options.forward_auth_headers.extend(trusted.iter().cloned()));
    }
    changes
}

/// Returns the headers that the proxies remove from all requests for a service with these `routes`.
fn identity_headers(routes: &[RouteSpec]) -> BTreeSet<String> {
    routes.iter().flat_map(|route| &route.options.forward_auth_headers).cloned().collect()
}

/// Gives the rejected revisions the access rules that a submission changes, because their own would replace them.
pub(super) fn update_rules(before: &Service, after: &mut Service) {
    if after.displaced_revisions().all(|it| it.outcome != RevisionOutcome::Rejected) {
        return;
    }

    let changed = after.spec.routes.iter().filter_map(|it| added_rules(before, after, &it.name()));
    let changed = Vec::from_iter(changed.filter(RouteSpec::is_protected));
    let displaced = after.reserve.as_deref_mut().into_iter().chain(&mut after.leftovers);
    for revision in displaced.filter(|it| it.outcome == RevisionOutcome::Rejected) {
        apply_rules(revision, &changed, &after.spec.routes);
    }
}

/// Copies the `changed` rules of the `declared` routes to the routes of `revision` that get the same requests.
fn apply_rules(revision: &mut Revision, changed: &[RouteSpec], declared: &[RouteSpec]) {
    let is_alias = |host: &String| declared.iter().all(|it| it.host != *host);
    let mut own = BTreeMap::from_iter(revision.spec.routes.iter().map(|it| (it.name(), it.clone())));

    for rules in changed {
        let aliases = revision.spec.routes.iter().map(|it| &it.host).filter(|host| is_alias(host));
        for host in BTreeSet::from_iter(aliases.chain([&rules.host])) {
            let name = format!("{host}{}", rules.path);
            let wider = find_route(&own, &name).filter(|it| it.name() != name && it.is_protected()).cloned();
            if let Some(wider) = wider.filter(|_| own.len() < ROUTES_MAX) {
                let path = rules.path.clone();
                own.insert(name.clone(), RouteSpec { host: host.clone(), path, strip_path: false, ..wider });
            }

            let governed = own.iter_mut().filter(|(it, _)| matching_names(it).contains(&name));
            governed.for_each(|(_, route)| replace_rules(route, rules));
        }
    }

    if revision.spec.routes.len() != own.len() || revision.spec.routes.iter().any(|it| own.get(&it.name()) != Some(it))
    {
        revision.spec.routes = own.into_values().collect();
        revision.spec.drop_stale_route_labels();
    }
}

/// Returns the service's route for the requests of `name`, with only the access rules that have changed.
pub(super) fn added_rules(was: &Service, service: &Service, name: &str) -> Option<RouteSpec> {
    let names = matching_names(name);
    let route_of =
        |it: &Service| names.iter().find_map(|name| it.spec.routes.iter().find(|own| own.name() == *name)).cloned();
    let mut added = route_of(service)?;

    if let Some(old) = route_of(was) {
        if added.allow == old.allow {
            added.allow.clear();
        }
        if added.basic_auth == old.basic_auth {
            added.basic_auth = None;
        }
        if added.options.forward_auth == old.options.forward_auth {
            added.options.forward_auth = None;
            added.options.forward_auth_headers.clear();
        }
    }
    Some(added)
}

/// Replaces each kind of rule that both routes have. The other kinds in force apply to the revision anyway.
fn replace_rules(route: &mut RouteSpec, new: &RouteSpec) {
    if !route.allow.is_empty() && !new.allow.is_empty() {
        route.allow.clone_from(&new.allow);
    }
    if route.basic_auth.is_some() && new.basic_auth.is_some() {
        route.basic_auth.clone_from(&new.basic_auth);
    }
    if route.options.forward_auth.is_some() && new.options.forward_auth.is_some() {
        route.options.forward_auth.clone_from(&new.options.forward_auth);
    }
}
