//! Remembers the paths that have lost their protected route, and closes them in wider routes (ADR 111).
//!
//! [`Service::closed_routes`] follows from these records and the current routes, whatever has happened in between.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{RouteSpec, Service, ServiceId};

use super::Draft;
use super::protection::{Entry, KEPT_MAX, Table, loses_protection, matching_names};
use crate::state::{Event, RestrictedPath, State};

/// How long a path must be declared public before it is forgotten. A rollback may end that declaration until then.
const PUBLIC_FOR: Duration = Duration::from_secs(30 * 24 * 60 * 60);

impl Draft<'_> {
    /// Records each route of `old` that has ended or become public, and was protected or in maintenance.
    pub(super) fn record_restricted_paths(&mut self, old: &Table<'_>, new: &Table<'_>, claimed: &Table<'_>) {
        let now = self.now;
        self.retain_restricted_paths(|_, path| path.public_since.is_none_or(|since| now < since.plus(PUBLIC_FOR)));

        for (name, (holder, route)) in old {
            let successor = new.get(name);
            let heir = find_route(new, name).or_else(|| find_route(claimed, name)).map(|(service, _)| *service);

            // The tasks of a candidate get no more requests once the protection that it has added ends.
            let is_undone = heir.is_some_and(|it| it.id == holder.id)
                && holder.active_routes().all(|own| !own.has_same_name(route) || !own.is_protected());
            let loses_rules = route.is_protected() && !is_undone && successor.is_none_or(|(_, it)| !it.is_protected());
            let leaves_maintenance =
                holder.maintenance.is_some() && successor.is_none() && heir.is_some_and(|it| it.maintenance.is_none());

            if loses_rules || leaves_maintenance {
                let path = RestrictedPath {
                    route: Some(route.clone()).filter(|_| !leaves_maintenance),
                    is_confined: holder.confined_to().is_some(),
                    recorded_at: now,
                    public_since: None,
                };
                self.remember(owner(holder), name, path);
            }
        }

        let is_public = |name: &str| new.get(name).is_some_and(|(_, route)| !route.is_protected());
        self.retain_restricted_paths(|name, path| {
            path.public_since = is_public(name).then(|| path.public_since.unwrap_or(now));
            true
        });
    }

    /// Computes [`Service::closed_routes`] for all services.
    pub(super) fn close_routes(&mut self, before: &State, new: &Table<'_>, claimed: &Table<'_>) {
        let after = self.state.clone();
        let hosts = BTreeSet::from_iter(new.values().map(|(_, route)| route.host.as_str()));
        let mut closed: BTreeMap<ServiceId, BTreeSet<String>> =
            before.routed_services().map(|it| (it.id, BTreeSet::new())).collect();

        for (key, paths) in &after.restricted_paths {
            let lookup = Lookup { table: new, hosts: &hosts, default_host: after.default_host(), owner: key };
            for (name, path) in paths {
                // A deployer must close nothing in another stack.
                let may_close = |heir: &Service| !path.is_confined || owner(heir) == *key;
                let is_exposed = |wider: &RouteSpec| path.route.as_ref().is_none_or(|it| loses_protection(it, wider));

                for (closed_name, heirs) in lookup.heirs(name) {
                    if let Some((heir, _)) = heirs.iter().find(|(heir, wider)| may_close(heir) && is_exposed(wider)) {
                        closed.entry(heir.id).or_default().insert(closed_name);
                    }
                }

                // These copies of the record outlast the stack that protected the path.
                for (heir, _) in routes_for(new, name).chain(routes_for(claimed, name)).filter(|(it, _)| may_close(it))
                {
                    self.remember(owner(heir), name, path.clone());
                }
            }
        }

        for service in after.routed_services().filter(|it| it.has_candidate() && !it.has_old_rules) {
            closed.entry(service.id).or_default().extend(exposed_on_old_hosts(service, new));
        }
        for (id, names) in closed {
            if after.services.get(&id).is_some_and(|it| it.closed_routes != names) {
                self.amend_service(id, |it| it.closed_routes = names);
            }
        }
    }

    /// Adds or updates a record, and forgets the oldest one of `owner` beyond the limit.
    fn remember(&mut self, owner: String, name: &str, mut path: RestrictedPath) {
        let paths = self.state.restricted_paths.entry(owner).or_default();
        if let Some(earlier) = paths.remove(name) {
            let is_confined = earlier.is_confined && path.is_confined;
            path = std::cmp::max_by_key(earlier, path, |it| it.recorded_at);
            path.is_confined = is_confined;
        }
        paths.insert(name.to_owned(), path);

        if paths.len() > KEPT_MAX
            && let Some(oldest) = paths.iter().min_by_key(|(_, it)| it.recorded_at).map(|(name, _)| name.clone())
        {
            paths.remove(&oldest);
        }
    }

    pub(super) fn retain_restricted_paths(&mut self, mut keep: impl FnMut(&String, &mut RestrictedPath) -> bool) {
        for (key, mut paths) in self.state.restricted_paths.clone() {
            paths.retain(&mut keep);
            if paths.is_empty() {
                self.state.restricted_paths.remove(&key);
            } else {
                self.state.restricted_paths.insert(key, paths);
            }
        }
    }

    /// Forgets the restricted paths of services and stacks that are gone. Docker's CLI prunes before it creates, so a
    /// stack may have only its networks for a while.
    pub(super) fn forget_removed_owners(&mut self) {
        let state = &self.state;
        let is_removal = |event: &Event| match event {
            Event::Service(id) => !state.services.contains_key(id),
            Event::Network(id) => !state.networks.contains_key(id),
            _ => false,
        };
        if state.restricted_paths.is_empty() || !self.events.iter().any(is_removal) {
            return;
        }

        let stacks = state.networks.values().filter_map(|it| it.spec.owning_stack());
        let owners = BTreeSet::from_iter(state.services.values().map(owner).chain(stacks.map(stack_owner)));
        let remembered = state.restricted_paths.clone().into_iter();
        self.state.restricted_paths = remembered.filter(|(key, _)| owners.contains(key)).collect();
    }
}

/// Returns the key of the service in [`State::restricted_paths`]. That of a stack outlasts a renamed or pruned service.
fn owner(service: &Service) -> String {
    service.spec.owning_stack().map_or_else(|| format!("service/{}", service.id), stack_owner)
}

fn stack_owner(stack: &str) -> String {
    format!("stack/{stack}")
}

/// Returns the route of `table` that gets the requests of `name`.
fn find_route<'t, 'a>(table: &'t Table<'a>, name: &str) -> Option<&'t Entry<'a>> {
    matching_names(name).iter().find_map(|it| table.get(it))
}

/// Returns the routes that get the requests for `name` and for the paths below it, except those that are declared
/// for such a path of the same host.
fn routes_for<'t, 'a>(table: &'t Table<'a>, name: &str) -> impl Iterator<Item = &'t Entry<'a>> + use<'t, 'a> {
    let RouteSpec { host, path, .. } = RouteSpec::named(name);
    let found = find_route(table, name);
    let is_exact = found.is_some_and(|(_, route)| route.host == host);
    let wildcard = matching_names(&host).pop().filter(|wildcard| *wildcard != host && !is_exact);

    found.into_iter().chain(wildcard.into_iter().flat_map(move |wildcard| below(table, &format!("{wildcard}{path}"))))
}

/// Returns the routes of the paths below `name`.
fn below<'t, 'a>(table: &'t Table<'a>, name: &str) -> impl Iterator<Item = &'t Entry<'a>> + use<'t, 'a> {
    let prefix = format!("{name}/");
    table.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix)).map(|(_, entry)| entry)
}

/// Finds the routes that would get the requests for the restricted paths of one owner.
struct Lookup<'t, 'a> {
    table: &'t Table<'a>,
    /// The hosts of `table`.
    hosts: &'t BTreeSet<&'t str>,
    default_host: Option<&'t str>,
    owner: &'t str,
}

impl<'t, 'a> Lookup<'t, 'a> {
    /// Returns each name that may have to be closed for the path `name`, with the routes that would get its requests.
    fn heirs(&self, name: &str) -> Vec<(String, Vec<&'t Entry<'a>>)> {
        let RouteSpec { host, path, .. } = RouteSpec::named(name);
        let table = self.table;
        if table.contains_key(name) {
            return Vec::new();
        }

        // Only an application of the same stack can have taken the place of a wildcard, or know a host's old name.
        let is_own = |(service, _): &&Entry<'_>| owner(service) == self.owner;
        let covered = self.hosts.iter().filter(|it| **it != host && model::host_covers(&host, it));
        let covered = covered.map(|host| format!("{host}{path}")).filter(|name| !table.contains_key(name));
        let mut heirs = Vec::from_iter(covered.map(|name| {
            let found = Vec::from_iter(find_route(table, &name).filter(is_own));
            (name, found)
        }));

        if matching_names(&host).iter().any(|it| self.hosts.contains(it.as_str())) {
            heirs.push((name.to_owned(), routes_for(table, name).collect()));
        } else if let Some(default_host) = self.default_host {
            // The default host serves only hosts without any route, so a path cannot be closed alone.
            let name = format!("{default_host}{path}");
            heirs.push((host, routes_for(table, &name).chain(below(table, &name)).filter(is_own).collect()));
        }
        heirs
    }
}

/// Returns the paths that a candidate protects, on the hosts that it drops or redirects. Those also reach its tasks.
fn exposed_on_old_hosts(service: &Service, table: &Table<'_>) -> Vec<String> {
    let forwarding = || service.spec.routes.iter().filter(|it| it.redirect.is_none());
    let active = BTreeSet::from_iter(service.active_routes().map(|it| &it.host));
    let dropped = &active - &BTreeSet::from_iter(forwarding().map(|it| &it.host));
    let public = BTreeSet::from_iter(forwarding().filter(|it| !it.is_protected()).map(|it| &it.path));

    let protected = forwarding().filter(|it| !public.contains(&it.path));
    let added = protected.filter(|it| !service.serving_spec().routes.contains(it));
    let pairs = added.flat_map(|route| dropped.iter().map(move |host| (format!("{host}{}", route.path), route)));

    let exposed = pairs.take(KEPT_MAX).filter(|(name, route)| {
        find_route(table, name)
            .is_some_and(|(it, old)| it.id == service.id && old.redirect.is_none() && loses_protection(route, old))
    });
    exposed.map(|(name, _)| name).collect()
}
