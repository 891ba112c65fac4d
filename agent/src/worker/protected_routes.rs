//! Closes the protected paths whose requests pass between the swarm and the node's projects (ADR 111). Pure.
//!
//! Each manager does this for its own routes, but only the node sees both sets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::proxy::ProxyConfig;
use model::route_lookup::{
    default_routes_for, find_route, loses_protection, matching_names, routes_for, routes_of_host,
};
use model::{Assignments, EndedRoute, RouteSpec, ServiceEndpoint, ServiceId, Timestamp};

use super::KeptHosts;
use super::projects::{is_authorized, is_of_project};

/// The most ended routes that a node remembers.
const ENDED_MAX: usize = 1024;
/// The most routes that one warning names.
const NAMED_MAX: usize = 3;

/// How long an ended route is a reason to warn about one that is declared without rules, which may be deliberate.
const WARN_FOR: Duration = Duration::from_secs(24 * 60 * 60);

type Routes<'a> = BTreeMap<String, &'a RouteSpec>;
type Entry<'a> = (&'a ServiceEndpoint, &'a RouteSpec);
type Table<'a> = BTreeMap<String, Entry<'a>>;

/// A route with access rules that the swarm or a project declares, or has declared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtectedRoute {
    pub route: RouteSpec,
    pub is_of_project: bool,
    /// It is `None` while the route is declared.
    pub ended_at: Option<Timestamp>,
}

/// The protected routes that a node knows, by `HOST[/PATH]` and [`ProtectedRoute::is_of_project`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProtectedRoutes(pub BTreeMap<(String, bool), ProtectedRoute>);

impl ProtectedRoutes {
    /// Adds a record, or replaces that of the same name and side.
    pub fn insert(&mut self, record: ProtectedRoute) {
        self.0.insert((record.route.name(), record.is_of_project), record);
    }

    /// Returns the records after a change. `served` has the routes of both managers, and `projects` also has those
    /// whose host the swarm has taken. Unless both managers have responded, no route counts as ended.
    pub fn updated(&self, served: &Assignments, projects: &Assignments, is_complete: bool, now: Timestamp) -> Self {
        let of_both = table(served_entries(served));
        let of_projects = table(entries(projects).filter(|(it, _)| is_of_project(it)));

        let mut next = self.clone();
        if is_complete {
            next.0.values_mut().for_each(|it| it.ended_at = it.ended_at.or(Some(now)));
        }

        for (name, EndedRoute { route, ended_at }) in served.ended_routes.iter() {
            let known = next.0.get(&(name.clone(), false));
            if known.is_none_or(|it| it.ended_at < Some(*ended_at)) {
                next.insert(ProtectedRoute { route: route.clone(), is_of_project: false, ended_at: Some(*ended_at) });
            }
        }

        let declared = of_both.values().chain(of_projects.values());
        for (service, route) in declared.filter(|(service, it)| it.is_protected() && is_authorized(service, it)) {
            let is_of_project = is_of_project(service);
            // A closed route stands for the rules that its path has had.
            let earlier = next.0.get(&(route.name(), is_of_project)).filter(|_| route.is_closed());
            let route = earlier.map_or(*route, |it| &it.route).clone();
            next.insert(ProtectedRoute { route, is_of_project, ended_at: None });
        }
        next.forget_oldest(&of_both, &served.edge.default_host);
        next
    }

    /// Forgets the ended routes beyond the limit. Those that close a path go last.
    fn forget_oldest(&mut self, served: &Table<'_>, default_host: &str) {
        let mut ended = Vec::from_iter(self.0.iter().filter(|(_, it)| it.ended_at.is_some()));
        let Some(excess) = ended.len().checked_sub(ENDED_MAX) else { return };

        ended.sort_by_cached_key(|(_, it)| (it.exposure(served, default_host).is_some(), it.ended_at));
        let oldest = BTreeSet::from_iter(ended[..excess].iter().map(|(key, _)| (*key).clone()));
        self.0.retain(|key, _| !oldest.contains(key));
    }

    /// Returns `config`, which follows from `served`, with a route that answers 403 for the exposed paths, and for
    /// the undeclared paths of [`KeptHosts`].
    pub fn close(&self, served: &Assignments, mut config: ProxyConfig) -> ProxyConfig {
        let in_force = routes_in_force(served);
        for service in &mut config.services {
            service.routes.retain(|it| !it.is_closed() || in_force.contains_key(&it.name()));
        }

        for (name, (heir, wider)) in self.exposed(served) {
            let Some(service) = config.services.iter_mut().find(|it| it.id == heir.service) else { continue };
            let closed = wider.closed(&name);

            if config.relay.hosts.contains(&wider.host) {
                config.relay.hosts.insert(closed.host.clone());
                config.relay.closed.insert(name);
            }
            config.relay.swarm_routes.entry(service.id).and_modify(|routes| routes.push(closed.clone()));
            service.routes.push(closed);
        }

        for (project, closed) in KeptHosts::of(served).closures() {
            let Some(service) = config.services.iter_mut().find(|it| it.id == project.service) else { continue };
            config.relay.project_routes.insert(closed.name());
            service.routes.push(closed);
        }
        config
    }

    /// Returns [`model::proxy::ProxyStatus::warnings`]. The arguments are those of [`updated`](Self::updated).
    pub fn warnings(
        &self,
        served: &Assignments,
        projects: &Assignments,
        now: Timestamp,
    ) -> BTreeMap<ServiceId, String> {
        let of_swarm = table(served_entries(served).filter(|(it, _)| !is_of_project(it)));
        let of_projects = table(entries(projects).filter(|(it, _)| is_of_project(it)));
        let swarm_service_of =
            |host: &str| routes_of_host(&of_swarm, host).find(|(_, it)| !it.is_closed()).map(|(service, _)| *service);

        let closed = BTreeMap::from_iter(self.exposed(served).into_iter().map(|(name, (heir, _))| (name, heir)));

        let mut lost = overridden(&self.recent_routes(false, &of_swarm, now), &of_projects);
        lost.retain(|(name, _)| swarm_service_of(&RouteSpec::named(name).host).is_none());
        lost.extend(overridden(&self.recent_routes(true, &of_projects, now), &of_swarm));
        lost.retain(|(name, _)| !closed.contains_key(name));

        let open = of_projects.values().filter(|(_, it)| !it.is_closed());
        let shared = open.filter_map(|(_, it)| Some((it.host.clone(), swarm_service_of(&it.host)?)));

        let kept = KeptHosts::of(served);
        let claims = |service| kept.claimed_by(service).into_iter().map(move |host| (host.clone(), service));

        let mut warnings = BTreeMap::new();
        warn(&mut warnings, served.endpoints.values().flat_map(claims), |hosts, service| {
            format!(
                "keeps {hosts} for a Compose project, so service {service} gets none of those requests there: an \
                 admin can remove the project, or grant the service's host with `orca stack grant STACK --route HOST`"
            )
        });
        warn(&mut warnings, closed, |names, service| {
            format!(
                "keeps {names} closed, because service {service} lacks the access rules that a project or stack had \
                 there. Other nodes do not close it: declare each as a route, with or without rules"
            )
        });
        warn(&mut warnings, lost, |names, service| {
            format!(
                "has had access rules for {names} from a project or stack, but service {service} gets those requests \
                 without them: if that is not intended, declare each as a route of {service}, with rules"
            )
        });
        warn(&mut warnings, shared, |hosts, service| {
            format!(
                "has a Compose project for {hosts}: service {service} takes all paths there, and the project gets \
                 them back, with its own access rules, when you remove that service"
            )
        });
        warnings
    }

    /// Returns the `declared` routes of one side, and its protected ones that are closed or have ended recently.
    fn recent_routes<'a>(&'a self, of_projects: bool, declared: &Table<'a>, now: Timestamp) -> Routes<'a> {
        let is_recent = |it: &ProtectedRoute| it.ended_at.is_none_or(|at| now.since(at) < WARN_FOR);
        let ended = self.0.iter().filter(|(_, it)| it.is_of_project == of_projects && is_recent(it));

        let declared =
            declared.iter().filter(|(_, (_, it))| !it.is_closed()).map(|(name, (_, route))| (name.clone(), *route));
        ended.map(|((name, _), it)| (name.clone(), &it.route)).chain(declared).collect()
    }

    /// Returns each name that must be closed, with the service and the route that would get its requests.
    fn exposed<'a>(&self, served: &'a Assignments) -> BTreeMap<String, Entry<'a>> {
        let routes = routes_in_force(served);
        let default_host = &served.edge.default_host;
        self.0.iter().filter_map(|((name, _), it)| Some((name.clone(), it.exposure(&routes, default_host)?))).collect()
    }
}

impl ProtectedRoute {
    /// Returns the route that would get the requests of this one without its rules.
    fn exposure<'a>(&self, served: &Table<'a>, default_host: &str) -> Option<Entry<'a>> {
        let name = self.route.name();
        if served.contains_key(&name) {
            return None;
        }

        // A manager has already decided about a route that it has ended, if the requests stay with its services.
        // The manager of the projects does not know the default host.
        let by_default = default_routes_for(served, default_host, &name);
        let has_decided = self.ended_at.is_some() && !(self.is_of_project && by_default.is_some());
        let is_decided = |heir| has_decided && is_of_project(heir) == self.is_of_project;

        let heirs = by_default.unwrap_or_else(|| routes_for(served, &name).collect());
        heirs.into_iter().find(|(heir, it)| !is_decided(heir) && loses_protection(&self.route, it)).copied()
    }
}

fn entries(assigned: &Assignments) -> impl Iterator<Item = Entry<'_>> {
    assigned.endpoints.values().flat_map(|service| service.routes.iter().map(move |route| (service, route)))
}

/// Returns the routes that the node does not withhold.
fn served_entries(served: &Assignments) -> impl Iterator<Item = Entry<'_>> {
    let kept = KeptHosts::of(served);
    entries(served).filter(move |(service, route)| !kept.withholds(service, route))
}

fn table<'a>(entries: impl IntoIterator<Item = Entry<'a>>) -> Table<'a> {
    entries.into_iter().map(|entry| (entry.1.name(), entry)).collect()
}

/// Returns the routes of both managers. A manager's closure is left out if the other side would get its requests,
/// because only the node can compare their rules.
fn routes_in_force(served: &Assignments) -> Table<'_> {
    let (mut closed, open): (Vec<_>, Vec<_>) = served_entries(served).partition(|(_, route)| route.is_closed());
    let open = table(open);

    closed.retain(|(service, route)| {
        let mut heirs = routes_for(&open, &route.name()).peekable();
        heirs.peek().is_none() || heirs.any(|(heir, _)| is_of_project(heir) == is_of_project(service))
    });
    table(closed.into_iter().chain(open.into_values()))
}

/// Returns the names that `first` protects and `second` does not, on the hosts of `second`, with their services.
fn overridden<'a>(first: &Routes<'_>, second: &Table<'a>) -> Vec<(String, &'a ServiceEndpoint)> {
    let mut names = BTreeSet::from_iter(second.keys().cloned());
    for host in BTreeSet::from_iter(second.values().map(|(_, route)| &route.host)) {
        for covering in matching_names(host) {
            names.extend(routes_of_host(first, &covering).map(|route| format!("{host}{}", route.path)));
        }
    }

    let lost = names.into_iter().filter_map(|name| {
        let old = find_route(first, &name).filter(|old| old.is_protected())?;
        let (service, new) = find_route(second, &name)?;

        // The two managers name their secrets differently, so any rules count that are declared for the path.
        let is_lost = if new.path.len() < old.path.len() { loses_protection(old, new) } else { !new.is_protected() };
        (is_lost && new.host == RouteSpec::named(&name).host).then_some((name, *service))
    });
    lost.collect()
}

/// Adds a sentence to the warning of each service, which `describe` writes from the list of its routes and its name.
fn warn<'a>(
    warnings: &mut BTreeMap<ServiceId, String>,
    routes: impl IntoIterator<Item = (String, &'a ServiceEndpoint)>,
    describe: impl Fn(&str, &str) -> String,
) {
    let mut grouped: BTreeMap<(ServiceId, &str), BTreeSet<String>> = BTreeMap::new();
    for (name, service) in routes {
        grouped.entry((service.service, &service.name)).or_default().insert(name);
    }

    let list = |names: Vec<String>| match names.split_at_checked(NAMED_MAX) {
        Some((named, others @ [_, ..])) => format!("{} and {} more", named.join(", "), others.len()),
        _ => names.join(", "),
    };
    for ((id, service), names) in grouped {
        let text = describe(&list(Vec::from_iter(names)), service);
        warnings.entry(id).and_modify(|known| *known = format!("{known}. The node also {text}")).or_insert(text);
    }
}
