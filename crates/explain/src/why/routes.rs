//! Explains the state of HTTP routes.

use client::routes::{RouteStatus, RouteTable};
use docker_types::convert::human;
use model::{RouteSpec, Service, Timestamp};

use crate::text::single_line;

/// Returns whether `name` is the host, or the `HOST/PATH`, of a route of `service`.
pub fn has_route(service: &Service, name: &str) -> bool {
    let name = RouteSpec::named(name).name();
    !service.removing && service.claimed_routes().any(|route| route.host == name || route.name() == name)
}

/// Returns one sentence for each route in `table` and for each problem that affects them.
pub fn explain(table: &RouteTable, now: Timestamp) -> Vec<String> {
    let problems = table.problems().into_iter().map(|problem| format!("The {}.", single_line(&problem)));
    table.routes.iter().map(|route| explain_route(route, now)).chain(problems).collect()
}

fn explain_route(route: &RouteStatus, now: Timestamp) -> String {
    let state = match (&route.spec.redirect, route.ready_backends(), route.backends.len()) {
        _ if route.spec.is_closed() => "is closed, and responds with 403".to_owned(),
        _ if route.maintenance.is_some() => "responds with 503 and the maintenance page".to_owned(),
        _ if route.missing_auth_service.is_some() => "responds with 503, because it cannot authenticate".to_owned(),
        (Some(url), ..) => format!("redirects to {url}"),
        (None, 0, _) if route.is_idle => "holds the next request until a task has started".to_owned(),
        (None, _, 0) => "responds with 503, because the service has no tasks".to_owned(),
        (None, 0, _) => "responds with 503, because no task is ready for its requests".to_owned(),
        (None, ready, all) => format!("forwards to port {} of {ready}/{all} tasks", route.spec.target),
    };

    let certificate = match &route.certificate {
        Some(it) if !it.expires_at.is_set() && it.next_attempt > now => {
            let wait = human::duration(it.next_attempt.since(now)).to_lowercase();
            format!("; HTTPS fails until it has a certificate (next attempt in {wait})")
        }
        Some(it) if !it.expires_at.is_set() => "; HTTPS fails until it has a certificate".to_owned(),
        Some(it) if it.expires_at <= now => "; its certificate has expired".to_owned(),
        _ => String::new(),
    };
    format!("Route {} {state}{certificate}.", route.url)
}
