//! Keeps a service reachable while an update changes the ports on which its containers listen.
//!
//! A route or a port has one target, so it leads to the revision that has more serving tasks. A route whose new TLS
//! settings those tasks fail keeps the settings that have worked.

use std::cmp::Reverse;

use model::{PortSpec, ReserveTraffic, RouteSpec, Service, ServiceEndpoint, ServiceSpec};

use crate::state::{MovedTargets, State};

/// Points the endpoint at one revision, if those of an unfinished update or rollback have different targets.
pub(super) fn apply(state: &State, service: &Service, endpoint: &mut ServiceEndpoint) {
    let is_rolling = service.update.as_ref().is_some_and(|update| !update.state.is_finished());
    // A canary release divides the traffic itself.
    let has_canary = service.stable().is_some() || service.is_promoting();
    let has_moved = || service.earlier_revisions().any(|it| has_other_targets(&it.spec, &service.spec));
    let has_new_tls = || !service.spec.tls_targets().is_subset(&service.serving_spec().tls_targets());
    if !is_rolling || has_canary || !has_moved() && !has_new_tls() {
        return;
    }

    let version_of = |backend: &model::Backend| state.tasks.get(&backend.task).map(|task| task.spec_version);
    let serving = |version| {
        endpoint.backends.iter().filter(|it| it.is_serving && !it.is_unready && version_of(it) == Some(version)).count()
    };
    let Some(old) = service.earlier_revisions().min_by_key(|it| Reverse(serving(it.spec_version))) else { return };
    let old_tasks = serving(old.spec_version);
    let new_tasks = serving(service.spec_version);
    let stays = old_tasks > new_tasks || old_tasks == new_tasks && service.is_paused() && service.has_candidate();
    let (spec, version) = if stays { (&old.spec, old.spec_version) } else { (&service.spec, service.spec_version) };

    let tasks = endpoint.backends.iter().filter(|it| it.is_serving).filter_map(|it| state.tasks.get(&it.task));
    let tasks = Vec::from_iter(tasks.filter(|task| task.spec_version == version));
    let fails = |target| !tasks.is_empty() && tasks.iter().all(|task| task.status.failed_handshakes.contains(&target));
    for route in &mut endpoint.routes {
        let Some(own) = counterpart_route(spec, route) else { continue };
        let previous = previous_tls_settings(service, own).filter(|_| own.tls_target().is_some_and(fails));
        route.copy_target(previous.unwrap_or(own));
        // The tasks may have given the previous port to something that this route must not expose.
        route.target = own.target;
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
/// else its counterpart if that uses TLS.
fn previous_tls_settings<'a>(service: &'a Service, route: &RouteSpec) -> Option<&'a RouteSpec> {
    let serving = service.serving_spec();
    let same_port = serving.routes.iter().filter(|it| it.redirect.is_none() && it.target == route.target);
    let best = same_port.max_by_key(|it| (it.has_same_name(route), it.options.backend_ca.is_some()));
    best.or_else(|| counterpart_route(serving, route).filter(|it| it.tls_target().is_some()))
}

/// Closes the ports that would expose a reserve that serves alone. Call this before [`apply`].
pub(super) fn close_undeclared_ports(service: &Service, endpoint: &mut ServiceEndpoint) {
    let reserve = service.reserve.as_deref().filter(|_| service.reserve_traffic == ReserveTraffic::Alone);
    let Some(spec) = reserve.map(|it| &it.spec) else { return };

    endpoint.ports.retain(|port| {
        let is_published = |own: &PortSpec| {
            (own.target, own.protocol) == (port.target, port.protocol)
                && own.host_ip.is_none_or(|address| Some(address) == port.host_ip)
        };
        // The reserve may have replaced the port with a route.
        let routes = || spec.routes.iter().filter(|route| route.target == port.target);
        let is_public = routes().any(|it| it.path.is_empty()) && !routes().any(RouteSpec::is_protected);

        counterpart_port(spec, port).is_some() || spec.ports.iter().any(is_published) || is_public
    });
}

fn has_other_targets(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let is_route_moved = |route: &RouteSpec| counterpart_route(new, route).is_some_and(|it| !it.has_same_target(route));
    let is_port_moved = |port: &PortSpec| counterpart_port(new, port).is_some_and(|it| it.target != port.target);
    old.routes != new.routes && old.routes.iter().any(is_route_moved)
        || old.ports != new.ports && old.ports.iter().any(is_port_moved)
        || old.endpoints.iter().any(|endpoint| is_endpoint_moved(endpoint, new))
        || !MovedTargets::between(old, new).is_empty()
}

fn is_endpoint_moved(old: &model::NamedEndpoint, spec: &ServiceSpec) -> bool {
    let Some(new) = spec.endpoint_named(old.name()).filter(|_| old.needs_vip()) else { return false };
    old.ports.iter().any(|port| new.counterpart(port).is_some_and(|it| it.target != port.target))
}

/// Returns the route of `spec` that forwards the same requests as `route`.
fn counterpart_route<'a>(spec: &'a ServiceSpec, route: &RouteSpec) -> Option<&'a RouteSpec> {
    let found = spec.routes.iter().find(|it| it.host == route.host && it.path == route.path);
    found.filter(|it| it.redirect.is_none() && route.redirect.is_none())
}

/// Returns the port of `spec` that accepts the same connections as `port`.
fn counterpart_port<'a>(spec: &'a ServiceSpec, port: &PortSpec) -> Option<&'a PortSpec> {
    let outside = |port: &PortSpec| (port.host_ip, port.published, port.protocol);
    spec.ports.iter().find(|it| it.published.is_some() && outside(it) == outside(port))
}
