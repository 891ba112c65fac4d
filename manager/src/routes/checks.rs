//! Checks for HTTP routes. A deployer shares a host with other stacks only as granted, a host has one certificate, and
//! no service may publish a port that the proxy needs.

use std::collections::BTreeSet;

use model::grants::{RouteGrant, command};
use model::{Htpasswd, MAX_CLUSTER_ROUTES, Protocol, RouteSpec, Service, ServiceSpec};

use super::traffic::{self, are_in_one_stack};
use crate::state::{ApplyError, State};

/// More than the longest valid route name, so only an invalid name is truncated in an error.
const NAME_CHARS_MAX: usize = 512;
/// The limit on all routes and their secrets. Every node receives them in one message, together with its tasks.
const CLUSTER_BYTES_MAX: usize = 16 << 20;

pub(super) fn reject(spec: &ServiceSpec, route: &RouteSpec, reason: impl ToString) -> ApplyError {
    let route = route.name().chars().take(NAME_CHARS_MAX).collect();
    ApplyError::Route { service: spec.name.clone(), route, reason: reason.to_string() }
}

/// Returns whether `service` still has `route` once the release has succeeded.
fn keeps(service: &Service, route: &RouteSpec) -> bool {
    !service.retiring && service.spec.routes.contains(route)
}

/// Describes the stack or project of `holder`.
fn owner(holder: &ServiceSpec) -> String {
    match holder.owning_stack() {
        Some(stack) if holder.is_swarm() => format!("stack {stack} (service {})", holder.name),
        Some(project) => format!("project {project} (service {})", holder.name),
        None => format!("service {}", holder.name),
    }
}

/// Names the grant with which the stack of `spec` could share a host with `held`. No grant takes `held` away.
fn grant_hint(state: &State, spec: &ServiceSpec, route: &RouteSpec, held: &RouteSpec) -> Option<String> {
    let stack = spec.owning_stack().filter(|_| spec.is_swarm())?;
    if state.route_grant(stack, route).is_some() && state.route_grant(stack, held).is_some() {
        return Some(format!("; the grant of stack {stack} divides nothing while it also covers {}", held.name()));
    }

    let grant = RouteGrant { host: route.host.clone(), path: route.path.clone() };
    let is_wider = route.host != held.host && route.host.starts_with("*.");

    let part = if is_wider || grant.covers(held) {
        format!("{}/PATH", held.host)
    } else {
        format!("{}{}", grant.host, grant.path)
    };
    Some(format!("; an admin can divide the host with `{}`", command(stack, "route", &part)))
}

/// Returns whether `route` names a certificate although its deployer controls only a path of the host.
fn imposes_certificate(state: &State, service: &Service, route: &RouteSpec) -> bool {
    let lacks_host = |stack: &str| !state.is_host_granted(stack, &route.host);
    route.tls.names_certificate() && !route.path.is_empty() && service.confined_to().is_some_and(lacks_host)
}

/// Like [`conflict`], for services of different stacks.
fn conflict_between_stacks(
    state: &State,
    service: &Service,
    route: &RouteSpec,
    other: &Service,
    held: &RouteSpec,
) -> Option<String> {
    let owner = owner(&other.spec);
    let host = &held.host;

    // In a cluster, a stack would take the whole host from a project.
    let is_same_kind = service.spec.is_swarm() == other.spec.is_swarm();
    let needs_grant = !is_same_kind || service.confined_to().or(other.confined_to()).is_some();
    if needs_grant && !state.is_divided((service, route), (other, held)) {
        let hint = grant_hint(state, &service.spec, route, held).unwrap_or_default();
        return Some(format!(
            "host {host} belongs to {owner}; use another host, or remove its routes there first{hint}"
        ));
    }

    if route.host != held.host || !keeps(service, route) {
        return None;
    }
    if route.path == held.path {
        return Some(format!("it belongs to {owner}; use another host or path, or remove it there first"));
    }

    if route.tls == held.tls {
        None
    } else if imposes_certificate(state, service, route) {
        Some(format!(
            "a grant for a path does not include the certificate of {host}, which {owner} also uses; set tls to auto"
        ))
    } else if imposes_certificate(state, other, held) {
        Some(format!("a deployer chose the certificate of {host} in {owner}; set tls to auto there first"))
    } else {
        (route.tls.names_certificate() && held.tls.names_certificate())
            .then(|| format!("{owner} chooses the certificate of {host}; set tls to auto to use that certificate"))
    }
}

/// Returns the reason why `service` cannot have `route` while `other` has `held`, whose host overlaps.
fn conflict(state: &State, service: &Service, route: &RouteSpec, other: &Service, held: &RouteSpec) -> Option<String> {
    let is_handed_over = are_in_one_stack(service, other) && !keeps(other, held);
    let name = &other.spec.name;
    if service.spec.owning_stack() != other.spec.owning_stack() {
        conflict_between_stacks(state, service, route, other, held)
    } else if route.host != held.host || !keeps(service, route) || is_handed_over {
        // Within a stack, two services have a route while one hands it over to the other.
        None
    } else if route.path == held.path {
        Some(format!("service {name} has the same route; use another host or path, or remove it there"))
    } else {
        (route.tls != held.tls)
            .then(|| format!("all routes of a host must have the same tls setting, and service {name} has another"))
    }
}

fn check_backend_ca(pem: &[u8]) -> Result<(), &'static str> {
    if sys::tls::parse_certificates(pem).is_empty() {
        Err("contains no PEM certificate")
    } else if sys::tls::check_pem(pem).is_err() {
        Err("contains a damaged or incomplete PEM certificate; copy the file again from its source")
    } else if String::from_utf8_lossy(pem).contains("PRIVATE KEY-----") {
        Err("contains a private key, and every node receives a backend_ca; keep only the certificates")
    } else {
        Ok(())
    }
}

/// Rejects a change that takes `answers_forward_auth` from service `name` while a route still asks it. That route
/// would deny every request, for good if its own update fails.
pub(crate) fn check_keeps_auth_route(state: &State, before: &State, name: &str) -> Result<(), ApplyError> {
    let answers = |service: &&Service| service.spec.auth_check().is_some();
    let answered = before.service_named(name).filter(answers);
    let Some(service) = answered.and(state.service_named(name)).filter(|it| !answers(it)) else {
        return Ok(());
    };

    let mut users = state.routed_services().filter(|user| !user.retiring);
    let Some(user) = users.find(|user| state.authenticates_with(user, service)) else { return Ok(()) };
    let reason = format!(
        "service {} still asks it in forward_auth, so one of its routes needs answers_forward_auth. To end the \
         checks, first remove that forward_auth in a deployment of its own",
        user.spec.name
    );
    Err(ApplyError::Invalid { kind: "service", name: name.to_owned(), reason })
}

/// Validates the routes of `spec` and the secrets that they name.
pub(crate) fn check_routes(state: &State, spec: &ServiceSpec) -> Result<(), ApplyError> {
    let reachable = spec.check_routes_reachable(|on| state.network_of(on).is_some_and(|it| it.spec.bypasses_host()));
    spec.validate_routes().and(reachable).map_err(|(index, error)| reject(spec, &spec.routes[index], error))?;
    if let Some(route) = spec.routes.iter().find(|route| state.lacks_dns_zone(route)) {
        let reason = "a wildcard certificate needs a DNS challenge: have an admin add the domain (see \
                      `orca route zone set --help`), supply a certificate and key, or set tls to local or off";
        return Err(reject(spec, route, reason));
    }

    let mut parsed = BTreeSet::new();
    let mut parsed_cas = BTreeSet::new();
    for (route, name) in spec.routes.iter().flat_map(|route| route.secrets().map(move |name| (route, name))) {
        let invalid = |reason: &str| reject(spec, route, format!("secret {name} {reason}"));
        let secret = state.secret_named(name);
        let secret = &secret
            .ok_or_else(|| invalid(&format!("does not exist; create it with `orca secret create {name} FILE`")))?
            .spec;
        if secret.template {
            return Err(invalid("is a template, which only a container can use"));
        }
        if route.options.backend_ca.as_ref() == Some(name) && parsed_cas.insert(name) {
            check_backend_ca(secret.data.reveal()).map_err(invalid)?;
        }
        if route.basic_auth.as_ref() == Some(name) && parsed.insert(name) {
            let text = model::text::decode(secret.data.reveal());
            let text = text.map_err(|error| invalid(&format!("is not text: {error}")))?;
            Htpasswd::parse(&text).map_err(|error| invalid(&format!("is not a valid htpasswd file: {error}")))?;
        }
    }
    Ok(())
}

/// Checks the routes and published ports of `service` against the other services.
pub(crate) fn check_route_conflicts(state: &State, service: &Service) -> Result<(), ApplyError> {
    check_leaves_proxy_ports(state, service)?;
    let spec = &service.spec;
    let Some(first) = service.claimed_routes().next() else { return Ok(()) };
    let kept = state.routed_services().filter(|it| !it.removing);
    if kept.map(|it| it.spec.routes.len()).sum::<usize>() > MAX_CLUSTER_ROUTES {
        return Err(reject(spec, first, format!("a cluster can have at most {MAX_CLUSTER_ROUTES} routes")));
    }

    // A route that denies all requests reserves nothing.
    for route in service.all_routes().filter(|route| !route.is_closed()) {
        let mut others =
            state.routes_overlapping(&route.host).filter(|(other, held)| other.id != service.id && !held.is_closed());
        if let Some(reason) = others.find_map(|(other, held)| conflict(state, service, route, other, held)) {
            return Err(reject(spec, route, reason));
        }
    }
    check_proxy_ports(state).map_err(|error| reject(spec, first, error))
}

/// Checks the total size of the cluster's routes. Call this once, after a change to services or secrets.
pub(crate) fn check_size_of_routes(state: &State) -> Result<(), ApplyError> {
    let kept = state.routed_services().filter(|it| !it.removing);
    let sizes = Vec::from_iter(kept.filter_map(|it| Some((size_of_routes(state, it), it, it.all_routes().next()?))));
    let total: usize = sizes.iter().map(|(size, ..)| size).sum();
    let largest = sizes.into_iter().max_by_key(|(size, ..)| *size);
    let Some((size, service, route)) = largest.filter(|_| total > CLUSTER_BYTES_MAX) else { return Ok(()) };
    let limit = CLUSTER_BYTES_MAX >> 20;
    let own = size >> 10;
    let reason = format!(
        "the cluster's routes and their secrets exceed {limit} MiB, and this service has the most ({own} KiB); \
         a secret counts once for each host, so use a wildcard host or smaller secrets"
    );
    Err(reject(&service.spec, route, reason))
}

/// Estimates the bytes that the routes of `service` add to a node's assignments.
fn size_of_routes(state: &State, service: &Service) -> usize {
    let mut size = service.maintenance.as_ref().map_or(0, |it| 48 * it.allow.len());
    let mut counted = BTreeSet::new();
    for route in service.all_routes() {
        let text = route.host.len() + route.path.len() + route.redirect.as_ref().map_or(0, String::len);
        let names = route.secrets().filter(|name| counted.insert((&route.host, *name)));
        let secrets = names.map(|name| size_of_route_secret(state, service, route, name));
        size += 256 + text + 48 * route.allow.len() + route.options.size() + secrets.sum::<usize>();
    }

    // During an update, the nodes get another copy of the CAs for their handshakes.
    let tested = service.spec.backend_ca_ids().filter_map(|id| state.secret(id));
    size + tested.map(|ca| ca.spec.size()).sum::<usize>()
}

fn size_of_route_secret(state: &State, service: &Service, route: &RouteSpec, name: &str) -> usize {
    let ca = route.options.backend_ca.as_deref().filter(|ca| *ca == name);
    let former = ca.into_iter().flat_map(|ca| state.former_cas(service, ca));
    former.chain(state.secret_named(name)).map(|it| it.spec.size()).sum()
}

/// Checks that no service publishes a port of the proxy.
pub(crate) fn check_proxy_ports(state: &State) -> Result<(), ApplyError> {
    state.services.values().try_for_each(|service| check_leaves_proxy_ports(state, service))
}

fn check_leaves_proxy_ports(state: &State, service: &Service) -> Result<(), ApplyError> {
    // Within a stack, a release may hand a port over to the proxy, which listens once the release has succeeded.
    let is_handed_over =
        || state.routed_services().all(|routed| routed.id == service.id || are_in_one_stack(service, routed));
    let serving = service.earlier_stable().filter(|_| !is_handed_over()).into_iter().flat_map(|it| &it.spec.ports);
    let held = service.spec.ports.iter().chain(serving);

    let proxy = state.proxy_ports();
    let mut ports = held.filter(|it| it.protocol == Protocol::Tcp).filter_map(|it| it.published);
    match ports.find(|port| [proxy.http, proxy.https].contains(port)) {
        Some(port) if state.has_routes() && traffic::needs_ports(state, service) => {
            let flag = if port == proxy.http { "--proxy-http-port" } else { "--proxy-https-port" };
            Err(ApplyError::ProxyPort { service: service.spec.name.clone(), port, flag })
        }
        _ => Ok(()),
    }
}
