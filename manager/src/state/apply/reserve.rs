//! Decides which requests reach the tasks of a service's reserve, and of revisions that have ended (ADR 83).

use std::collections::{BTreeMap, BTreeSet};

use model::route_lookup::{find_route, matching_names};
use model::{
    NodeState, ReserveTraffic, Revision, RevisionOutcome, RouteSpec, Service, ServiceId, ServiceSpec, StandIn, Task,
};

use super::Draft;
use crate::state::{Event, State};

/// A reserve with this many routes gains no more.
const ROUTES_MAX: usize = 256;

impl Draft<'_> {
    /// Computes [`Service::reserve_traffic`].
    pub(super) fn choose_reserve_traffic(&mut self, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        let traffic = service.reserve.as_deref().map(|it| traffic(&self.state, service, it)).unwrap_or_default();

        if traffic != service.reserve_traffic {
            self.amend_service(id, |it| it.reserve_traffic = traffic);
        }
    }

    /// Computes [`Service::unfit_versions`]. The entry that ends a revision is the last chance to compare its routes.
    pub(super) fn record_unfit_versions(&mut self, before: &State, id: ServiceId) {
        let Some((was, service)) = before.services.get(&id).zip(self.state.services.get(&id)) else { return };
        // Most entries only report on tasks, of which a service may have thousands.
        if service.unfit_versions.is_empty() && !self.events.contains(&Event::Service(id)) {
            return;
        }

        let earlier_routes = || Vec::from_iter(was.active_routes().cloned());
        let has_become_unfit = |version| match running_spec(was, version) {
            Some(spec) => !fits(service, &spec.routes),
            // A revision that ended earlier has fitted the routes until now.
            None => was.active_routes().ne(service.active_routes()) && !fits(service, &earlier_routes()),
        };
        let is_unfit = |&version: &u64| {
            let has_ended = service.spec.is_swarm() && running_spec(service, version).is_none();
            let is_known = service.unfit_versions.contains(&version) && !service.has_revision(version);
            is_known || has_ended && has_become_unfit(version)
        };

        let tasks = self.state.tasks_of(id).filter(|task| task.spec_version != service.spec_version);
        let may_serve = tasks.filter(|task| task.is_live() || !task.status.state.is_terminal());
        let mut versions = BTreeSet::from_iter(may_serve.map(|task| task.spec_version));
        versions.retain(is_unfit);

        if versions != service.unfit_versions {
            self.amend_service(id, |it| it.unfit_versions = versions);
        }
    }
}

/// Returns the spec of `version`, unless its tasks are left over from an update that has finished or been replaced.
fn running_spec(service: &Service, version: u64) -> Option<&ServiceSpec> {
    let is_rolling = service.has_candidate() || service.update.as_ref().is_some_and(|it| !it.state.is_finished());
    let earlier = service.previous.iter().filter(|_| is_rolling).chain(&service.reserve);

    let mut specs =
        [(service.spec_version, &service.spec)].into_iter().chain(earlier.map(|it| (it.spec_version, &it.spec)));
    specs.find(|(own, _)| *own == version).map(|(_, spec)| spec)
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

fn traffic(state: &State, service: &Service, reserve: &Revision) -> ReserveTraffic {
    let live = state.tasks_of(service.id).filter(|task| task.is_live());
    let (own, others): (Vec<&Task>, Vec<&Task>) = live.partition(|task| task.spec_version == reserve.spec_version);
    let is_current = [service.spec_version, service.serving_version()].contains(&reserve.spec_version);
    if own.is_empty() || is_current || !service.is_routed() && service.endpoint.ports.is_empty() {
        return ReserveTraffic::Shared;
    }

    let serves = |task: &&Task| {
        let node = task.node.and_then(|id| state.nodes.get(&id));
        task.status.is_serving() && node.is_some_and(|it| it.state != NodeState::Down)
    };
    // A revision that keeps crashing serves for moments, and must not take all requests each time.
    let is_down = service.is_paused() && service.is_serving_down();
    let works = |version| !(service.withholds_requests(version) || is_down && version == service.serving_version());

    let has_share = |task: &Task| !task.is_canary() || service.traffic_split().is_none_or(|split| split.weight > 0);
    // During a canary release, the routes keep their ports whichever revision has more tasks.
    let has_other_ports = || service.stable().is_some() && !fits(service, &reserve.spec.routes);

    if own.iter().any(serves) && !others.iter().any(|task| serves(task) && works(task.spec_version) && has_share(task))
    {
        ReserveTraffic::Alone
    } else if stand_in(reserve, &service.guarded_routes()).is_stricter || has_other_ports() {
        ReserveTraffic::Withheld
    } else {
        ReserveTraffic::Shared
    }
}

/// Returns the routes that replace or narrow those `in_force` while the reserve is [alone](ReserveTraffic::Alone).
pub(super) fn reserve_routes(state: &State, service: &Service, in_force: &[RouteSpec]) -> Vec<RouteSpec> {
    let reserve = service.reserve.as_deref().filter(|_| service.reserve_traffic == ReserveTraffic::Alone);
    let Some(reserve) = reserve else { return Vec::new() };

    let routes = stand_in(reserve, in_force).routes;
    routes.into_iter().filter(|route| state.takes_no_foreign_requests(service, in_force, route)).collect()
}

fn stand_in(reserve: &Revision, in_force: &[RouteSpec]) -> StandIn {
    let mut changes = StandIn::new(in_force, &reserve.spec.routes, reserve.outcome == RevisionOutcome::Rejected);

    // The reserve trusts these on all its routes, also if the one that lists them is not in force.
    let trusted = identity_headers(&reserve.spec.routes);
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

/// Gives a rejected reserve the access rules that a submission changes, because its own would otherwise replace them.
pub(super) fn update_rules(before: &Service, after: &mut Service) {
    let Some(mut reserve) = after.reserve.clone().filter(|it| it.outcome == RevisionOutcome::Rejected) else { return };
    let changed = after.spec.routes.iter().filter_map(|it| added_rules(before, after, &it.name()));
    let is_alias = |host: &String| after.spec.routes.iter().all(|it| it.host != *host);
    let mut own = BTreeMap::from_iter(reserve.spec.routes.iter().map(|it| (it.name(), it.clone())));

    for rules in changed.filter(RouteSpec::is_protected) {
        let aliases = reserve.spec.routes.iter().map(|it| &it.host).filter(|host| is_alias(host));
        for host in BTreeSet::from_iter(aliases.chain([&rules.host])) {
            let name = format!("{host}{}", rules.path);
            let wider = find_route(&own, &name).filter(|it| it.name() != name && it.is_protected()).cloned();
            if let Some(wider) = wider.filter(|_| own.len() < ROUTES_MAX) {
                let path = rules.path.clone();
                own.insert(name.clone(), RouteSpec { host: host.clone(), path, strip_path: false, ..wider });
            }

            let governed = own.iter_mut().filter(|(it, _)| matching_names(it).contains(&name));
            governed.for_each(|(_, route)| replace_rules(route, &rules));
        }
    }

    if reserve.spec.routes.len() != own.len() || reserve.spec.routes.iter().any(|it| own.get(&it.name()) != Some(it)) {
        reserve.spec.routes = own.into_values().collect();
        reserve.spec.drop_stale_route_labels();
        after.reserve = Some(reserve);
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

/// Replaces each kind of rule that both routes have. The other kinds in force apply to the reserve anyway.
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

#[cfg(test)]
mod tests {
    use model::ServiceSpec;

    use super::*;

    #[test]
    fn clients_cannot_send_the_identity_headers_of_a_route_that_is_not_in_force() {
        let open = [RouteSpec::named("a.test")];
        let mut admin = RouteSpec::named("admin.test");
        admin.options.forward_auth_headers.insert("remote-user".into());
        let reserve = Revision::new(ServiceSpec { routes: vec![open[0].clone(), admin], ..Default::default() }, 2);

        let changes = stand_in(&reserve, &open);
        assert!(changes.is_stricter);
        assert_eq!(Vec::from_iter(changes.routes.iter().map(RouteSpec::name)), ["a.test"]);
        assert_eq!(Vec::from_iter(identity_headers(&changes.routes)), ["remote-user"]);
    }
}
