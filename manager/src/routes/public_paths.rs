//! Refuses a change after which a protected path would also be served without access rules.
//!
//! Only the new specs and those that serve now count. No removed route is remembered.

use std::collections::BTreeMap;

use model::route_lookup::find_route;
use model::{Protocol, RouteSpec, Service, ServiceSpec};

use crate::state::{ApplyError, Command, State};

/// Routes by `HOST[/PATH]`, each with its service.
type Table<'a> = BTreeMap<String, (&'a ServiceSpec, &'a RouteSpec)>;

/// Checks the services that the users' `commands` have changed.
pub(crate) fn check_entry(before: &State, after: &State, commands: &[Command]) -> Result<(), ApplyError> {
    if commands.contains(&Command::AllowPublic) {
        return Ok(());
    }

    commands.iter().try_for_each(|command| {
        let service = match command {
            Command::ApplyStack(apply) if apply.deferred.is_empty() => {
                return check_stack(before, after, &apply.stack.name);
            }
            Command::RollbackStack { stack, .. } => return check_stack(before, after, stack),
            Command::CreateService { spec, .. } => after.service_named(&spec.name),
            Command::UpdateService { service, .. } | Command::RollbackService { service, failed: None, .. } => {
                after.services.get(service)
            }
            _ => None,
        };

        // Scaling a service, or abandoning its target, opens nothing.
        let has_new_traffic = |new: &&Service| {
            let is_same = |old: &ServiceSpec| old.routes == new.spec.routes && old.ports == new.spec.ports;
            before.services.get(&new.id).is_none_or(|old| !is_same(&old.spec) && !is_same(old.stable_spec()))
        };
        service.filter(has_new_traffic).map_or(Ok(()), |service| check(before, after, &[service]))
    })
}

fn check_stack(before: &State, after: &State, stack: &str) -> Result<(), ApplyError> {
    check(before, after, &Vec::from_iter(after.services_of_stack(stack)))
}

fn check(before: &State, after: &State, services: &[&Service]) -> Result<(), ApplyError> {
    let old =
        |service: &Service| before.services.get(&service.id).filter(|old| !old.removing).map(Service::stable_spec);
    if !services.iter().any(|it| it.is_routed() || old(it).is_some_and(|old| !old.routes.is_empty())) {
        return Ok(());
    }

    let serving = table(before.routed_services().filter(|it| !it.removing).map(Service::stable_spec));
    let declared = table(after.routed_services().filter(|it| is_staying(it)).map(|it| &it.spec));
    for service in services {
        let stable = old(service);
        for route in stable.into_iter().flat_map(|spec| &spec.routes).filter(|route| route.is_protected()) {
            let name = heir_name(after, &declared, route);
            if let Some((heir, wider)) = find_route(&declared, &name).filter(|(_, it)| is_open(it)) {
                return Err(route_refusal(heir, wider, route));
            }
        }

        if is_staying(service) {
            check_routes(&service.spec, stable, &serving, &declared)?;
            check_ports(&service.spec, stable)?;
        }
    }
    check_wildcards(services, &serving, &declared)
}

/// Checks that no open route of an exact host begins to take a protected path from a wildcard, if one of `services`
/// has either route.
fn check_wildcards(services: &[&Service], serving: &Table<'_>, declared: &Table<'_>) -> Result<(), ApplyError> {
    let protected_wildcards = declared.values().filter(|(_, it)| it.host.starts_with("*.") && it.is_protected());
    for (owner, wildcard) in protected_wildcards {
        let overriding = declared.values().filter(|(_, route)| takes_from_wildcard(declared, route, wildcard));
        for (taker, open) in overriding {
            let was_protected = serving.get(&wildcard.name()).is_some_and(|(_, old)| old.is_protected());
            let was_taken =
                serving.get(&open.name()).is_some_and(|(_, old)| takes_from_wildcard(serving, old, wildcard));
            if was_protected && was_taken {
                continue;
            }

            // A deployer must not learn the routes of other stacks.
            let is_one_stack = owner.owning_stack() == taker.owning_stack();
            let mut involved = services.iter().filter(|it| it.spec.name == owner.name || it.spec.name == taker.name);
            if involved.any(|it| is_one_stack || it.confined_to().is_none()) {
                return Err(route_refusal(taker, open, wildcard));
            }
        }
    }
    Ok(())
}

/// Returns whether `route` is open, and gets the requests for the path of `wildcard` on one of its hosts. A route for
/// exactly that path says what it means.
fn takes_from_wildcard(table: &Table<'_>, route: &RouteSpec, wildcard: &RouteSpec) -> bool {
    let is_candidate = is_open(route) && route.path != wildcard.path && model::host_covers(&wildcard.host, &route.host);
    is_candidate
        && find_route(table, &format!("{}{}", route.host, wildcard.path)).is_some_and(|(_, it)| it.has_same_name(route))
}

/// Returns the name under which the requests of an old route arrive. Those of an unknown host go to the default one.
fn heir_name(state: &State, declared: &Table<'_>, route: &RouteSpec) -> String {
    let is_known = || declared.values().any(|(_, it)| model::host_covers(&it.host, &route.host));
    format!("{}{}", state.default_host().filter(|_| !is_known()).unwrap_or(&route.host), route.path)
}

/// Checks that no open route of `spec` takes requests from a protected one, or leads to the same path of its tasks.
fn check_routes(
    spec: &ServiceSpec,
    stable: Option<&ServiceSpec>,
    serving: &Table<'_>,
    declared: &Table<'_>,
) -> Result<(), ApplyError> {
    let of_file = Vec::from_iter(protected(Some(spec)).map(|route| (route, declared)));
    let of_stable = Vec::from_iter(protected(stable).map(|route| (route, serving)));

    for open in spec.routes.iter().filter(|route| is_open(route)) {
        let served = find_route(serving, &open.name());
        let is_of_stack = |owner: &ServiceSpec| owner.owning_stack() == spec.owning_stack();
        if let Some((_, old)) = served.filter(|(owner, it)| it.is_protected() && is_of_stack(owner)) {
            return Err(route_refusal(spec, open, old));
        }

        // A route that the stable revision already serves without rules exposes nothing new.
        let is_added = stable.is_none_or(|it| !it.routes.iter().any(|old| is_same_opening(old, open)));
        let mut others = of_file.iter().chain(of_stable.iter().filter(|_| is_added));
        if let Some((route, _)) = others.find(|(route, table)| exposes(open, declared, route, table)) {
            return Err(route_refusal(spec, open, route));
        }
    }
    Ok(())
}

/// Returns whether `open` reaches a path on the tasks for which `route` has access rules. Each is in its own table.
fn exposes(open: &RouteSpec, open_table: &Table<'_>, route: &RouteSpec, table: &Table<'_>) -> bool {
    let covers =
        |prefix: &str, path: &str| path.strip_prefix(prefix).is_some_and(|it| it.is_empty() || it.starts_with('/'));
    let path = match (path_on_task(open), path_on_task(route)) {
        _ if open.target != route.target => return false,
        (wider, path) | (path, wider) if covers(wider, path) => path,
        _ => return false,
    };

    let takes = |own: &RouteSpec, table: &Table<'_>| {
        let name = format!("{}{}{path}", own.host, if own.strip_path { own.request_path() } else { "" });
        find_route(table, &name).is_some_and(|(_, found)| found.has_same_name(own))
    };
    takes(open, open_table) && takes(route, table)
}

/// Checks that no port which other machines can reach leads to the target of a protected route.
fn check_ports(spec: &ServiceSpec, stable: Option<&ServiceSpec>) -> Result<(), ApplyError> {
    let ports = spec.ports.iter().filter(|port| port.protocol == Protocol::Tcp && !spec.is_public_port(port.target));
    for port in ports.filter(|port| !port.host_ip.is_some_and(|address| address.is_loopback())) {
        let earlier = stable.filter(|stable| !stable.ports.contains(port));
        if let Some(route) = protected(Some(spec)).chain(protected(earlier)).find(|it| it.target == port.target) {
            let (service, route) = (spec.name.clone(), route.name());
            return Err(ApplyError::UnprotectedPort { service, published: port.published, target: port.target, route });
        }
    }
    Ok(())
}

fn route_refusal(spec: &ServiceSpec, open: &RouteSpec, protected: &RouteSpec) -> ApplyError {
    let name = protected.name();
    let reason = format!(
        "it would serve the protected path {name} without access rules. Give it those rules, with a route for that path \
         if it has none, or mark it with `public: true`. `--allow-public` overrides this once"
    );
    super::checks::reject(spec, open, reason)
}

fn table<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> Table<'a> {
    specs.flat_map(|spec| spec.routes.iter().map(move |route| (route.name(), (spec, route)))).collect()
}

/// Returns the routes with access rules that lead to tasks.
fn protected(spec: Option<&ServiceSpec>) -> impl Iterator<Item = &RouteSpec> {
    spec.into_iter().flat_map(|spec| &spec.routes).filter(|route| route.is_protected() && route.redirect.is_none())
}

/// Returns whether the route forwards requests without rules, and is not marked as public.
fn is_open(route: &RouteSpec) -> bool {
    !route.is_protected() && route.redirect.is_none() && !route.options.public
}

fn is_same_opening(old: &RouteSpec, new: &RouteSpec) -> bool {
    old.has_same_name(new) && old.leads_to(new.target) && old.strip_path == new.strip_path && !old.is_protected()
}

fn is_staying(service: &Service) -> bool {
    !service.removing && !service.retiring
}

/// Returns the prefix that the requests of a route have when they reach a task.
fn path_on_task(route: &RouteSpec) -> &str {
    if route.strip_path { "" } else { &route.path }
}
