//! Keeps a service reachable while an update changes the ports on which its containers listen.
//!
//! A route or a port has one target, so it leads to the revision that has more serving tasks. A route whose new TLS
//! settings those tasks fail keeps the settings that have worked. The routes that a candidate drops count as moved,
//! unless it serves their requests on the same port and with the same rules.

use std::cmp::Reverse;

use model::{Backend, PortSpec, Revision, RouteSpec, Service, ServiceEndpoint, ServiceSpec};

use crate::state::{MovedTargets, State, fit_dropped_routes, route_needing_fit};

/// Points the endpoint at one revision, if those of an unfinished update or rollback have different targets.
pub(super) fn apply(state: &State, service: &Service, endpoint: &mut ServiceEndpoint) {
    let is_rolling = service.update.as_ref().is_some_and(|update| !update.state.is_finished());
    // A canary release divides the traffic itself.
    let has_canary = service.stable().is_some() || service.has_switched();
    let has_moved = || service.earlier_revisions().any(|it| has_other_targets(&it.spec, &service.spec));
    let has_new_tls = || !service.spec.tls_targets().is_subset(&service.serving_spec().tls_targets());
    let is_later = |version| version > service.serving_version();
    let has_dropped = || {
        let failed = service.earlier_revisions().filter(|it| is_later(it.spec_version)).map(|it| &it.spec);
        failed.chain([&service.spec]).any(|later| route_needing_fit(service, later).is_some())
    };
    let is_leftover_alone = service.leftovers.iter().any(|it| it.spec_version == service.lone_version);
    if !is_rolling || has_canary || is_leftover_alone || !has_moved() && !has_new_tls() && !has_dropped() {
        return;
    }

    let version_of = |backend: &Backend| state.tasks.get(&backend.task).map(|task| task.spec_version);
    let serving = |version| {
        endpoint.backends.iter().filter(|it| it.is_serving && !it.is_unready && version_of(it) == Some(version)).count()
    };
    let Some(old) = service.earlier_revisions().min_by_key(|it| Reverse(serving(it.spec_version))) else { return };
    let old_tasks = serving(old.spec_version);
    let new_tasks = serving(service.spec_version);
    // With volumes, failed releases can have all slots.
    let mut live = state.tasks_of(service.id).filter(|task| task.is_live()).peekable();
    let may_return = live.peek().is_none() || live.any(|task| task.spec_version == old.spec_version);
    let wins_tie = service.is_paused() && service.has_candidate() && may_return;
    let stays = old_tasks > new_tasks || old_tasks == new_tasks && wins_tie;
    let (spec, version) = if stays { (&old.spec, old.spec_version) } else { (&service.spec, service.spec_version) };

    let tasks = endpoint.backends.iter().filter(|it| it.is_serving).filter_map(|it| state.tasks.get(&it.task));
    let tasks = Vec::from_iter(tasks.filter(|task| task.spec_version == version));
    let fails = |target| !tasks.is_empty() && tasks.iter().all(|task| task.status.failed_handshakes.contains(&target));
    let mut declared = spec.routes.clone();
    for route in declared.iter_mut().filter(|it| it.tls_target().is_some_and(fails)) {
        if let Some(previous) = previous_tls_settings(service, route) {
            // The tasks may have given the previous port to something that this route must not expose.
            route.copy_target(&RouteSpec { target: route.target, ..previous.clone() });
        }
    }

    for route in &mut endpoint.routes {
        if let Some(own) = counterpart_route(&declared, route) {
            route.copy_target(own);
        }
    }
    if !stays || is_later(version) {
        let mut fitted = fit_dropped_routes(service, &endpoint.routes, &declared);
        fitted.retain(|route| state.takes_no_foreign_requests(service, &endpoint.routes, route));
        endpoint.routes.retain(|route| fitted.iter().all(|it| !it.has_same_name(route)));
        endpoint.routes.extend(fitted);
    }

    for port in &mut endpoint.ports {
        port.target = counterpart_port(spec, port).map_or(port.target, |own| own.target);
    }

    let moved = MovedTargets::between(if stays { &service.spec } else { &old.spec }, spec);
    for named in &mut endpoint.named {
        let own = spec.endpoint_named(named.name());
        for port in &mut named.ports {
            port.target = own.and_then(|it| it.counterpart(port)).map_or(moved.target_of(port), |it| it.target);
        }
    }

    super::avoid(&mut endpoint.backends, |backend| version_of(backend) != Some(version));
}

/// Returns the route of the serving revision whose settings may stand in for those of `route`: one to the same port, or
/// else its counterpart if that uses TLS. A route that was verified stays so.
fn previous_tls_settings<'a>(service: &'a Service, route: &RouteSpec) -> Option<&'a RouteSpec> {
    let serving = &service.serving_spec().routes;
    let strength = |it: &RouteSpec| (it.options.backend_ca.is_some(), it.tls_target().is_some());
    let counterpart = counterpart_route(serving, route).filter(|it| it.tls_target().is_some());

    let same_port = serving.iter().filter(|it| it.redirect.is_none() && it.target == route.target);
    let safe = same_port.filter(|it| counterpart.is_none_or(|own| strength(it) >= strength(own)));
    safe.max_by_key(|it| (it.has_same_name(route), strength(it))).or(counterpart)
}

/// Points the endpoint at a revision that serves alone, and closes the ports that would expose it. Call this before
/// [`apply`].
pub(super) fn fit_to_lone_revision(state: &State, service: &Service, endpoint: &mut ServiceEndpoint) {
    let Some(Revision { spec, spec_version, .. }) = service.lone_revision() else { return };

    // Its routes apply until another revision has been seen to work, not just to start.
    if spec.routes != service.serving_spec().routes {
        let is_other = |it: &Backend| state.tasks.get(&it.task).is_some_and(|task| task.spec_version != *spec_version);
        super::avoid(&mut endpoint.backends, is_other);
    }

    endpoint.ports.retain(|port| {
        let is_published = |own: &PortSpec| {
            (own.target, own.protocol) == (port.target, port.protocol)
                && own.host_ip.is_none_or(|address| Some(address) == port.host_ip)
        };
        // The revision may have replaced the port with a route.
        let routes = || spec.routes.iter().filter(|route| route.target == port.target);
        let is_public = routes().any(|it| it.path.is_empty()) && !routes().any(RouteSpec::is_protected);

        counterpart_port(spec, port).is_some() || spec.ports.iter().any(is_published) || is_public
    });
}

fn has_other_targets(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let is_route_moved =
        |route: &RouteSpec| counterpart_route(&new.routes, route).is_some_and(|it| !it.has_same_target(route));
    let is_port_moved = |port: &PortSpec| counterpart_port(new, port).is_some_and(|it| it.target != port.target);
    old.routes != new.routes && old.routes.iter().any(is_route_moved)
        || old.auth_check().is_some_and(|check| Some(check) != new.auth_check())
        || old.ports != new.ports && old.ports.iter().any(is_port_moved)
        || old.endpoints.iter().any(|endpoint| is_endpoint_moved(endpoint, new))
        || !MovedTargets::between(old, new).is_empty()
}

fn is_endpoint_moved(old: &model::NamedEndpoint, spec: &ServiceSpec) -> bool {
    let Some(new) = spec.endpoint_named(old.name()).filter(|_| old.needs_vip()) else { return false };
    old.ports.iter().any(|port| new.counterpart(port).is_some_and(|it| it.target != port.target))
}

/// Returns the one of `routes` that forwards the same requests as `route`.
fn counterpart_route<'a>(routes: &'a [RouteSpec], route: &RouteSpec) -> Option<&'a RouteSpec> {
    let found = routes.iter().find(|it| it.has_same_name(route));
    found.filter(|it| it.redirect.is_none() && route.redirect.is_none())
}

/// Returns the port of `spec` that accepts the same connections as `port`.
fn counterpart_port<'a>(spec: &'a ServiceSpec, port: &PortSpec) -> Option<&'a PortSpec> {
    let outside = |port: &PortSpec| (port.host_ip, port.published, port.protocol);
    spec.ports.iter().find(|it| it.published.is_some() && outside(it) == outside(port))
}

#[cfg(test)]
mod tests {
    use model::{Meta, ServiceId};

    use super::*;

    #[test]
    fn route_does_not_fall_back_to_weaker_settings_of_its_new_port() {
        let route = |text: String| text.parse::<RouteSpec>().unwrap();
        let verified = |host, port, name| {
            route(format!("host={host},target={port},protocol=https,backend-ca=ca,backend-name={name}"))
        };

        for (other, expected) in [
            (route("host=b.test,target=444".into()), "a.test"),
            (route("host=b.test,target=444,protocol=https,backend-insecure=true".into()), "a.test"),
            (verified("b.test", 444, "b"), "b.test"),
        ] {
            let spec = ServiceSpec { routes: vec![verified("a.test", 443, "a"), other], ..ServiceSpec::default() };
            let service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
            let previous = previous_tls_settings(&service, &verified("a.test", 444, "typo"));
            assert_eq!(previous.unwrap().host, expected);
        }
    }
}
