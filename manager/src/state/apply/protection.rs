//! Keeps requests restricted when they pass from one route to another (ADR 111).
//!
//! This compares who gets the requests before and after an entry, so the commands and their order do not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{RouteSpec, Service, ServiceId};

use super::Draft;
use crate::state::routes::all_routes;
use crate::state::{Event, State, VacantRoute};

/// The most closed routes of a service, and the most vacant routes of a stack.
const KEPT_MAX: usize = 256;
/// How long Docker's CLI may take between removing a renamed service and creating its successor.
const VACANCY: Duration = Duration::from_secs(300);
/// The opening version of a route that only a declaration opens.
const NEVER: u64 = u64::MAX;

/// The served routes, by `HOST[/PATH]`.
type Table<'a> = BTreeMap<String, (&'a Service, RouteSpec)>;

impl Draft<'_> {
    /// Call this once, after the commands of an entry.
    pub(super) fn keep_protection(&mut self, before: &State) {
        let routes = |state: &State, id: &ServiceId| {
            let service = state.services.get(id).filter(|it| !it.removing);
            service
                .map(|it| (it.served_routes(), it.spec.routes.clone(), it.active_routes().count()))
                .unwrap_or_default()
        };
        let rerouted = Vec::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) if routes(before, id) != routes(&self.state, id) => Some(*id),
            _ => None,
        }));

        if !rerouted.is_empty() {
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
            self.record_vacant_routes(&old, &new);
            self.close_routes(before, &old, &new, &claims(&after));
            for service in after.routed_services().filter(|it| it.has_candidate()) {
                self.close_old_hosts(service, &new);
            }
        }
        self.open_routes(before);
    }

    /// Changes a service but not its version, so that a client's concurrent update stays valid.
    fn amend_service(&mut self, id: ServiceId, change: impl FnOnce(&mut Service)) {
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
        if !service.retiring || !service.removing && service.active_routes().any(|route| route.redirect.is_none()) {
            self.amend_service(service.id, |it| it.former_routes.clear());
        } else if service.former_routes.is_empty() {
            self.amend_service(service.id, |it| it.former_routes = was.map(Service::served_routes).unwrap_or_default());
        }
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

    /// Records each restricted route that has ended in the service that would get its requests.
    fn close_routes(&mut self, before: &State, old: &Table<'_>, new: &Table<'_>, claimed: &Table<'_>) {
        let mut closed: BTreeMap<ServiceId, BTreeMap<String, u64>> = BTreeMap::new();
        let mut ended: Vec<(&String, &Service, Option<&RouteSpec>)> = Vec::new();
        for holder in before.routed_services().filter(|it| !it.closed_routes.is_empty()) {
            closed.insert(holder.id, BTreeMap::new());
            ended.extend(holder.closed_routes.keys().map(|name| (name, holder, None)));
        }
        ended.extend(old.iter().map(|(name, (holder, route))| (name, *holder, Some(route))));

        // A candidate may still fail, so its declaration does not end a closure.
        ended.retain(|(name, _, route)| {
            new.get(*name).is_none_or(|(it, _)| route.is_none() && it.active_routes().all(|own| own.name() != **name))
        });

        for (name, holder, route) in ended {
            let matching = matching_names(name);
            let found = [new, claimed].into_iter().find_map(|table| matching.iter().find_map(|it| table.get(it)));
            let Some((heir, wider)) = found else { continue };

            let leaves_maintenance = holder.maintenance.is_some() && heir.maintenance.is_none();
            let would_open = leaves_maintenance || route.is_none_or(|route| loses_protection(route, wider));
            // A deployer must not leave anything closed in another stack.
            let may_close = holder.confined_to().is_none() || holder.spec.owning_stack() == heir.spec.owning_stack();

            let names = closed.entry(heir.id).or_default();
            if would_open && may_close && names.len() < KEPT_MAX {
                let version = if holder.id == heir.id { heir.spec_version } else { NEVER };
                names.insert(name.clone(), heir.closed_routes.get(name).copied().unwrap_or(version));
            }
        }

        for (id, names) in closed {
            self.amend_service(id, |it| it.closed_routes = names);
        }
    }

    /// Closes the paths that a candidate protects on the hosts that it drops, because those also reach its tasks.
    fn close_old_hosts(&mut self, service: &Service, new: &Table<'_>) {
        let declared = &service.spec.routes;
        let active = BTreeSet::from_iter(service.active_routes().map(|it| &it.host));
        let dropped = &active - &BTreeSet::from_iter(declared.iter().map(|it| &it.host));
        let forwarding = || declared.iter().filter(|it| it.redirect.is_none());
        let public = BTreeSet::from_iter(forwarding().filter(|it| !it.is_protected()).map(|it| &it.path));

        // A whole host keeps the rules that it had, or a failed release would take the site down.
        let protected = forwarding().filter(|it| !it.path.is_empty() && !public.contains(&it.path));
        let added = protected.filter(|it| !service.serving_spec().routes.contains(it));
        let pairs = added.flat_map(|route| dropped.iter().map(move |host| (format!("{host}{}", route.path), route)));
        let exposed = pairs.take(KEPT_MAX).filter(|(name, route)| {
            let serving = matching_names(name).iter().find_map(|it| new.get(it));
            serving
                .is_some_and(|(it, old)| it.id == service.id && old.redirect.is_none() && loses_protection(route, old))
        });

        self.amend_service(service.id, |it| {
            for (name, _) in exposed.take(KEPT_MAX.saturating_sub(it.closed_routes.len())) {
                it.closed_routes.entry(name).or_insert(0);
            }
        });
    }

    /// Opens the routes that a service has dropped itself, once its tasks have been replaced.
    fn open_routes(&mut self, before: &State) {
        let changed = BTreeSet::from_iter(self.events.iter().filter_map(|event| match event {
            Event::Service(id) => Some(*id),
            Event::Task(id) => before.tasks.get(id).map(|task| task.service),
            _ => None,
        }));

        for id in changed {
            let Some(service) = self.state.services.get(&id).filter(|it| !it.has_candidate()) else { continue };
            let version = service.spec_version;
            let is_due = service.closed_routes.values().any(|opening| *opening <= version)
                && self.state.tasks_of(id).all(|task| !task.is_live() || task.spec_version == version);
            if is_due {
                self.amend_service(id, |it| it.closed_routes.retain(|_, opening| *opening > version));
            }
        }
    }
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

/// Returns the names of the routes that could serve the requests of `name`, in the order that the proxy prefers.
fn matching_names(name: &str) -> Vec<String> {
    let host = name.split('/').next().unwrap_or(name);
    let wildcard = name.split_once('.').filter(|_| host.contains('.')).map(|(_, rest)| format!("*.{rest}"));
    let parent = |name: &String| name.rsplit_once('/').map(|(parent, _)| parent.to_owned());

    [Some(name.to_owned()), wildcard].into_iter().flat_map(|first| std::iter::successors(first, parent)).collect()
}

fn loses_protection(route: &RouteSpec, wider: &RouteSpec) -> bool {
    !route.allow.is_empty() && route.allow != wider.allow
        || route.basic_auth.is_some() && route.basic_auth != wider.basic_auth
        || route.options.forward_auth.is_some() && route.options.forward_auth != wider.options.forward_auth
}
