//! Keeps requests restricted when they pass from one route to another.
//!
//! This compares who gets the requests before and after an entry, so the commands and their order do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::route_lookup::{loses_protection, matching_names};
use crate::model::{RouteSpec, Service, ServiceId, ServiceSpec};
use prost::Message;

use super::Draft;
use crate::state::routes::all_routes;
use crate::state::{Event, State, VacantRoute, codec, route_needing_fit};

/// The most vacant routes and restricted paths of a stack.
pub(super) const KEPT_MAX: usize = 256;
/// How long Docker's CLI may take between two services of one deployment.
const VACANCY: Duration = Duration::from_secs(300);

/// The served routes, by `HOST[/PATH]`.
pub(super) type Table<'a> = BTreeMap<String, Entry<'a>>;
pub(super) type Entry<'a> = (&'a Service, RouteSpec);

impl Draft<'_> {
    /// Call this once, after the commands of an entry.
    pub(super) fn keep_protection(&mut self, before: &State) {
        // The tasks of a node that is down stop counting before they are orphaned.
        let has_node_changed = self.events.iter().any(|event| matches!(event, Event::Node(_)));
        let waiting = self.state.routed_services().filter(|it| {
            !it.outgoing.routes.is_empty()
                || !it.interim_routes.is_empty()
                || has_node_changed && it.displaced_revisions().next().is_some()
        });
        let mut ids = self.changed_services(before);
        ids.extend(waiting.map(|it| it.id));
        for id in ids {
            self.protect_serving_revision(before, id);
            self.record_held_routes(before, id);
            self.guard_candidate(id);
            self.record_leftovers(before, id);
            self.fit_displaced_revisions(id);
            self.choose_interim_rules(before, id);
        }

        let routes = |state: &State, id: &ServiceId| {
            let service = state.services.get(id).filter(|it| !it.removing);
            service
                .map(|it| (it.served_routes(), it.spec.routes.clone(), it.active_routes().count(), it.has_old_rules))
                .unwrap_or_default()
        };
        let rerouted = Vec::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) if routes(before, id) != routes(&self.state, id) => Some(*id),
            _ => None,
        }));

        if !rerouted.is_empty() || before.default_host() != self.state.default_host() {
            let after = self.state.clone();
            let old = table(before);
            let new = table(&after);
            let now = self.now;

            self.forget_vacant_routes(|_, it| it.expires_at <= now);
            for service in rerouted.iter().filter_map(|id| after.services.get(id)) {
                if !service.removing {
                    self.pass_on_maintenance(before.services.get(&service.id), service, &old);
                }
                // One entry usually both moves the routes of a retiring service and starts its removal.
                self.keep_former_routes(before.services.get(&service.id), service);
            }
            for service in after.routed_services().filter(|it| !it.former_routes.is_empty()) {
                self.keep_former_routes(before.services.get(&service.id), service);
            }
            self.record_vacant_routes(&old, &new);

            let claimed = claims(&after);
            self.record_restricted_paths(&old, &new, &claimed);
            self.close_routes(before, &new, &claimed);
            self.record_served_before(before, &old, &new);
        }
        self.forget_served_before();
        self.open_routes(before);
        self.limit_paths_of_removed_owners();
    }

    /// Changes a service but not its version, so that a client's concurrent update stays valid.
    pub(super) fn amend_service(&mut self, id: ServiceId, change: impl FnOnce(&mut Service)) {
        let Some(mut service) = self.state.services.get(&id).cloned() else { return };
        change(&mut service);

        if self.state.services.get(&id) != Some(&service) {
            self.events.insert(Event::Service(id));
            self.state.put_service(service);
        }
    }

    /// Starts the maintenance of a renamed service: one whose first routes replace a route of its stack.
    fn pass_on_maintenance(&mut self, was: Option<&Service>, service: &Service, old: &Table<'_>) {
        if was.is_some_and(Service::is_routed) {
            return;
        }

        let claimed = |it: &Service| BTreeSet::from_iter(all_routes(it).map(RouteSpec::name));
        let active = |it: &Service| BTreeSet::from_iter(it.active_routes().map(RouteSpec::name));
        let mut gained = &claimed(service) - &was.map(claimed).unwrap_or_default();
        gained.extend(&active(service) - &was.map(active).unwrap_or_default());

        let stack = service.spec.owning_stack();
        let order_of = |name: String| match old.get(&name) {
            Some((holder, route)) => {
                let staying = self.state.services.get(&holder.id).filter(|it| !it.removing && !it.retiring);
                let is_kept = staying.is_some_and(|it| it.spec.routes.iter().any(|own| own.has_same_name(route)));
                Some(holder.maintenance.clone().filter(|_| !is_kept && holder.spec.owning_stack() == stack))
            }
            None => {
                let vacant = self.state.vacant_routes.get(&name).filter(|it| it.stack.as_deref() == stack);
                vacant.map(|it| Some(it.maintenance.clone()))
            }
        };
        let orders = gained.iter().filter_map(|name| matching_names(name).into_iter().find_map(order_of).flatten());

        // The service keeps its own order, except that an admin's replaces a deployer's.
        let order = service.maintenance.clone().into_iter().chain(orders).min_by_key(|it| it.by_deployer);
        self.amend_service(service.id, |it| it.maintenance = order);
    }

    fn keep_former_routes(&mut self, was: Option<&Service>, service: &Service) {
        let served = was.map(Service::served_routes).unwrap_or_default();
        let former = if service.former_routes.is_empty() { served } else { service.former_routes.clone() };

        let forwards = !service.removing && service.active_routes().any(|route| route.redirect.is_none());
        let has_handed_over = service.retiring && !forwards;
        let kept = if has_handed_over { former } else { self.needed_auth_routes(service, former) };
        self.amend_service(service.id, |it| it.former_routes = kept);
    }

    /// Returns those `former` routes of an authentication service that other routes still ask, if it has no other.
    fn needed_auth_routes(&self, service: &Service, mut former: Vec<RouteSpec>) -> Vec<RouteSpec> {
        // A route that stays has stopped answering on purpose.
        let has_ended = |old: &RouteSpec| service.active_routes().all(|it| !it.leads_to(old.target));
        former.retain(|route| route.auth_check().is_some() && has_ended(route));

        let has_other = || !service.removing && service.active_routes().any(|route| route.auth_check().is_some());
        let is_asked = || self.state.routed_services().any(|user| self.state.authenticates_with(user, service));
        if former.is_empty() || has_other() || !is_asked() { Vec::new() } else { former }
    }

    fn record_vacant_routes(&mut self, old: &Table<'_>, new: &Table<'_>) {
        self.forget_vacant_routes(|name, _| new.contains_key(name));

        for (name, (holder, _)) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
            let Some(maintenance) = holder.maintenance.clone() else { continue };
            let stack = holder.spec.owning_stack().map(str::to_owned);
            if self.state.vacant_routes.values().filter(|it| it.stack == stack).count() < KEPT_MAX {
                let vacant = VacantRoute { stack, maintenance, expires_at: self.now.plus(VACANCY) };
                self.state.vacant_routes.insert(name.clone(), vacant);
            }
        }
    }

    pub(super) fn forget_vacant_routes(&mut self, is_selected: impl Fn(&str, &VacantRoute) -> bool) {
        for (name, vacant) in self.state.vacant_routes.clone() {
            if is_selected(&name, &vacant) {
                self.state.vacant_routes.remove(&name);
            }
        }
    }

    /// Records who served each newly protected path. The record follows the path while it is protected or closed.
    fn record_served_before(&mut self, before: &State, old: &Table<'_>, new: &Table<'_>) {
        let mut known = BTreeMap::from_iter(before.routed_services().flat_map(|it| it.served_before.clone()));
        known.retain(|name, _| new.contains_key(name) || old.get(name).is_none_or(|(it, _)| it.maintenance.is_none()));

        for (name, _) in new.iter().filter(|(name, (_, it))| it.is_protected() && !old.contains_key(*name)) {
            let matching = matching_names(name);
            let Some((other, wider)) = matching.iter().find_map(|it| old.get(it)) else { continue };
            let was_restricted = matching.iter().any(|it| other.closed_routes.contains(it))
                || before.restricted_paths.values().any(|paths| paths.contains_key(name));
            if !was_restricted && self.is_proven(before, other) {
                known.insert(name.clone(), revision_digest(other, wider));
            }
        }

        let after = self.state.clone();
        let ids = BTreeSet::from_iter(before.routed_services().chain(after.routed_services()).map(|it| it.id));
        for service in ids.iter().filter_map(|id| after.services.get(id)) {
            let protected = service.served_routes().into_iter().filter(|it| it.is_protected() && !service.removing);
            let names = protected.map(|it| it.name()).chain(service.closed_routes.iter().cloned());
            let own = BTreeMap::from_iter(names.filter_map(|name| known.get(&name).map(|it| (name, it.clone()))));
            if own != service.served_before {
                self.amend_service(service.id, |it| it.served_before = own);
            }
        }
    }

    /// Returns whether the serving revision comes from an earlier deployment that worked. Docker's CLI records no
    /// releases, so there only the age of a task shows that.
    fn is_proven(&self, before: &State, service: &Service) -> bool {
        let serving = service.serving_spec();
        let releases = serving.owning_stack().and_then(|stack| self.state.releases.get(stack));
        let mut released = releases.into_iter().flatten().filter(|it| it.converged).flat_map(|it| &it.services);
        let mut tasks = before.tasks_of(service.id).filter(|it| it.spec_version == service.serving_version());

        released.any(|it| it.name == serving.name && it.has_same_containers(serving) && it.routes == serving.routes)
            || tasks.any(|it| it.status.is_serving() && it.meta.created_at.plus(VACANCY) <= self.now)
    }

    /// Makes the protection of a path permanent once its release has worked.
    fn forget_served_before(&mut self) {
        let waiting = self.state.routed_services().filter(|it| !it.served_before.is_empty());
        for id in Vec::from_iter(waiting.filter(|it| has_released(&self.state, it)).map(|it| it.id)) {
            self.amend_service(id, |it| {
                for route in &it.spec.routes {
                    it.served_before.remove(&route.name());
                }
            });
        }
    }

    /// Returns the services that the entry has changed, or whose tasks it has changed.
    pub(super) fn changed_services(&self, before: &State) -> BTreeSet<ServiceId> {
        BTreeSet::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) => Some(*id),
            Event::Task(id) => before.tasks.get(id).map(|task| task.service),
            _ => None,
        }))
    }

    /// Gives the serving revision the access rules that were added to its candidate without a new version. They are a
    /// change that replaces no task, and must not end if the update fails.
    fn protect_serving_revision(&mut self, before: &State, id: ServiceId) {
        let Some((was, service)) = before.services.get(&id).zip(self.state.services.get(&id)) else { return };
        let Some(serving) = service.serving().filter(|_| was.has_candidate()) else { return };
        if was.spec_version != service.spec_version || was.spec.routes == service.spec.routes {
            return;
        }

        let is_added = |new: &&RouteSpec| {
            let mut earlier = was.spec.routes.iter().filter(|old| old.has_same_name(new));
            new.is_protected() && earlier.all(|old| loses_protection(new, old))
        };
        let mut spec = serving.spec.clone();
        for added in service.spec.routes.iter().filter(is_added).filter(|it| !service.incoming.routes.contains(it)) {
            let names = matching_names(&added.name());
            let Some(at) = names.iter().find_map(|name| spec.routes.iter().position(|it| it.name() == *name)) else {
                continue;
            };

            let wider = &mut spec.routes[at];
            if wider.has_same_name(added) {
                wider.add_protection(added);
            } else if wider.redirect.is_none() {
                let mut route = RouteSpec { tls: wider.tls.clone(), ..added.clone() };
                route.copy_target(wider);
                spec.routes.push(route);
            }
        }

        spec.drop_stale_route_labels();
        self.amend_service(id, |it| it.previous.iter_mut().for_each(|serving| serving.spec = spec.clone()));
    }

    /// Decides whether the protection that a candidate adds applies, or its tasks get no requests.
    fn guard_candidate(&mut self, id: ServiceId) {
        let Some(service) = self.state.services.get(&id) else { return };
        let is_guarded = adds_protection(service)
            || super::interim_rules::inherits_protection(service)
            || route_needing_fit(service, &service.spec).is_some();
        let version = if is_guarded {
            service.spec_version
        } else if service.guarded_version == service.serving_version() {
            0
        } else if service.has_candidate() {
            // A version can be used again once its tasks are gone.
            service.guarded_version.min(service.spec_version.saturating_sub(1))
        } else {
            service.guarded_version
        };

        let has_failed = service.is_paused() && !service.canary().is_some_and(|it| it.phase.is_observed());
        let has_task = |version| self.state.tasks_of(id).any(|it| it.is_live() && it.spec_version == version);
        let needs_candidate = || service.is_serving_down() && has_task(service.spec_version);
        let has_old_rules = is_guarded && has_failed && has_task(service.serving_version()) && !needs_candidate();

        if version != service.guarded_version || has_old_rules != service.has_old_rules {
            self.amend_service(id, |it| {
                it.guarded_version = version;
                it.has_old_rules = has_old_rules;
            });
        }
    }

    /// Opens the closed paths that a service has served before, once no other revision has tasks.
    fn open_routes(&mut self, before: &State) {
        for id in self.changed_services(before) {
            let Some(service) = self.state.services.get(&id).filter(|it| !it.has_candidate()) else { continue };
            let version = service.spec_version;
            let due = Vec::from_iter(service.closed_routes.iter().filter(|it| has_served_before(service, it)).cloned());

            if !due.is_empty() && self.state.tasks_of(id).all(|task| !task.is_live() || task.spec_version == version) {
                self.amend_service(id, |it| {
                    for name in &due {
                        it.closed_routes.remove(name);
                        it.served_before.remove(name);
                    }
                });
                self.retain_restricted_paths(|name, _| !due.contains(name));
            }
        }
    }
}

/// Returns whether the service has a candidate with protection that the routes of its serving revision lack.
fn adds_protection(service: &Service) -> bool {
    let Some(serving) = service.serving().filter(|it| !it.spec.routes.is_empty()) else { return false };
    let mut protected = service.spec.routes.iter().filter(|it| it.is_protected());
    protected.any(|new| serving.spec.routes.iter().all(|old| !old.has_same_name(new) || loses_protection(new, old)))
}

/// Returns whether the service works as declared, and the rest of its release has succeeded.
fn has_released(state: &State, service: &Service) -> bool {
    let has_succeeded =
        |stack: &str| !state.services_of_stack(stack).any(Service::has_candidate) && state.has_converged(stack);
    let works = service.spec.routes.iter().all(|it| it.redirect.is_some())
        || state.tasks_of(service.id).any(|it| it.status.is_serving());

    works && !service.retiring && !service.has_candidate() && service.spec.owning_stack().is_none_or(has_succeeded)
}

/// Returns whether the service would serve the closed path `name` as it did before that was protected.
fn has_served_before(service: &Service, name: &str) -> bool {
    service.served_before.get(name).is_some_and(|digest| {
        let wider = matching_names(name).iter().find_map(|it| service.active_routes().find(|own| own.name() == *it));
        wider.is_some_and(|route| revision_digest(service, route) == *digest)
    })
}

/// Identifies what answers the requests of `route`. A version would not do, because a rollback may assign a new one.
fn revision_digest(service: &Service, route: &RouteSpec) -> String {
    let content = ServiceSpec {
        name: service.spec.name.clone(),
        container: service.serving_spec().container.clone(),
        group: service.serving_spec().group.clone(),
        routes: vec![route.clone()],
        ..ServiceSpec::default()
    };
    let encoded = crate::api::types::ServiceSpec::from(content).encode_to_vec();
    codec::digest_of(&encoded).map(|byte| format!("{byte:02x}")).concat()
}

fn table(state: &State) -> Table<'_> {
    let services = state.routed_services().filter(|it| !it.removing);
    services.flat_map(|it| it.served_routes().into_iter().map(move |route| (route.name(), (it, route)))).collect()
}

/// Like [`table`], for the declared routes. Some are served only later, when their tasks are ready.
fn claims(state: &State) -> Table<'_> {
    let services = state.routed_services().filter(|it| !it.removing);
    services.flat_map(|it| it.spec.routes.iter().map(move |route| (route.name(), (it, route.clone())))).collect()
}
