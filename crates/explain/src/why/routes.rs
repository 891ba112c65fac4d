//! Explains the state of HTTP routes.

use client::routes::{RouteStatus, RouteTable};
use docker_types::convert::human;
use model::{RouteSpec, Service, Timestamp};

use crate::health::is_in_maintenance;
use crate::names::list;
use crate::route_health::Answer;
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

/// Says which requests get the maintenance page, if the service is in maintenance.
pub fn describe_maintenance(service: &Service) -> Option<String> {
    let allowed = &service.maintenance.as_ref().filter(|_| is_in_maintenance(service))?.allow;
    let routes = list(service.served_routes().map(RouteSpec::name).collect());
    let effect = format!("Requests for {routes} get 503 and the maintenance page");

    if allowed.is_empty() {
        return Some(format!("{effect}."));
    }
    Some(format!("{effect}, except those from {}.", list(allowed.iter().map(ToString::to_string).collect())))
}

fn explain_route(route: &RouteStatus, now: Timestamp) -> String {
    let state = match Answer::of(route) {
        Answer::Closed => "is closed, and responds with 403".to_owned(),
        Answer::Maintenance => "responds with 503 and the maintenance page".to_owned(),
        Answer::NoAuthentication => "responds with 503, because it cannot authenticate".to_owned(),
        Answer::Redirect(url) => format!("redirects to {url}"),
        Answer::Idle => "holds the next request until a task has started".to_owned(),
        Answer::Forward { tasks: 0, .. } => "responds with 503, because the service has no tasks".to_owned(),
        Answer::Forward { ready: 0, .. } => "responds with 503, because no task is ready for its requests".to_owned(),
        Answer::Forward { ready, tasks } => format!("forwards to port {} of {ready}/{tasks} tasks", route.spec.target),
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
