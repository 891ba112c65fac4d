//! HTTP routes with their backends and certificates.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use client::routes::{RouteStatus, RouteTable};
use explain::route_health::{Answer, certificate_health};
use futures::{Stream, StreamExt};
use model::{CertificateStatus, EdgeSettings, IpSubnet, Service, Timestamp};
use serde::Serialize;
use tokio::time::timeout;

use super::rows::{Health, millis};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::Result;
use crate::feed;

/// How long the managers may take to say which `forward_auth` services are missing.
const AUTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Routes sorted by host and path, and a sentence for each certificate or proxy that has failed.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Routes {
    routes: Vec<Route>,
    /// Failed certificates and proxies, as sentences.
    problems: Vec<String>,
    /// The settings for a load balancer that are in use, as names and values.
    balancer: Vec<(String, String)>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Route {
    url: String,
    service: String,
    target: u16,
    redirect: Option<String>,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    /// A few words, such as `2 of 3 ready`, `idle` or `maintenance`.
    status: String,
    /// `None` if the route does not use TLS.
    certificate: Option<Certificate>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct Certificate {
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    state: &'static str,
    #[cfg_attr(test, ts(type = "'acme' | 'local' | 'secrets'"))]
    source: &'static str,
    issuer: String,
    expires_at: Option<i64>,
    next_attempt: Option<i64>,
}

/// Lists all routes, or only those of the named service or stack, again after every change of the snapshot.
pub fn watch(app: App, service: Option<String>, stack: Option<String>) -> impl Stream<Item = Result<Routes>> {
    feed::snapshots(&app).filter(|snapshot| ready(!snapshot.is_connecting())).then(move |snapshot| {
        let app = app.clone();
        let service = service.clone();
        let stack = stack.clone();
        async move { list(&app, &snapshot, service.as_deref(), stack.as_deref()).await }
    })
}

async fn list(app: &App, snapshot: &Snapshot, service: Option<&str>, stack: Option<&str>) -> Result<Routes> {
    let is_selected = |it: &&Service| {
        service.is_none_or(|name| it.spec.name == name) && (stack.is_none() || it.spec.owning_stack() == stack)
    };
    let services = Vec::from_iter(snapshot.require()?.services().filter(is_selected));
    let mut table = snapshot.route_table(services.iter().copied());

    // During an outage, the page still shows what the snapshot knows.
    let missing = timeout(AUTH_TIMEOUT, missing_auth_services(app, &services)).await.unwrap_or_default();
    for route in &mut table.routes {
        route.missing_auth_service = missing.get(&(route.service.clone(), route.url.clone())).cloned();
    }

    let problems = sentences(&table);
    let routes = table.routes.into_iter().map(|status| route(status, snapshot.now)).collect();
    let balancer = snapshot.cluster.as_ref().map(|cluster| balancer(&cluster.spec.edge)).unwrap_or_default();
    Ok(Routes { routes, problems, balancer })
}

/// Returns the `forward_auth` services that routes cannot use, by the route's service and URL.
///
/// Only the managers know this, because that service may be in a stack that the user cannot read.
async fn missing_auth_services(app: &App, services: &[&Service]) -> BTreeMap<(String, String), String> {
    let mut missing = BTreeMap::new();
    for (client, is_project) in [(app.client(), false), (app.client().for_projects(), true)] {
        let names = names_with_auth(services, is_project);
        if names.is_empty() {
            continue;
        }

        let routes = RouteTable::fetch(&client, names).await.unwrap_or_default().routes;
        for RouteStatus { service, url, missing_auth_service, .. } in routes {
            missing.extend(missing_auth_service.map(|name| ((service, url), name)));
        }
    }
    missing
}

fn names_with_auth(services: &[&Service], is_project: bool) -> Vec<String> {
    let own = services.iter().filter(|it| it.spec.belongs_to_node() == is_project);
    own.filter(|it| !it.auth_service_names().is_empty()).map(|it| it.spec.name.clone()).collect()
}

fn sentences(table: &RouteTable) -> Vec<String> {
    table.problems().iter().map(|problem| format!("The {problem}")).collect()
}

fn balancer(edge: &EdgeSettings) -> Vec<(String, String)> {
    let join = |ranges: &[IpSubnet]| Vec::from_iter(ranges.iter().map(ToString::to_string)).join(", ");
    let delay = if edge.stop_delay.is_zero() { String::new() } else { format!("{:?}", edge.stop_delay) };
    let settings = [
        ("Trusted proxies", join(&edge.trusted_proxies)),
        ("PROXY protocol from", join(&edge.protocol_sources)),
        ("Default host", edge.default_host.clone()),
        ("Stop delay", delay),
    ];

    settings.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value)).collect()
}

fn route(route: RouteStatus, now: Timestamp) -> Route {
    let (health, status) = Answer::of(&route).health();
    Route {
        health,
        status,
        url: route.url,
        service: route.service,
        target: route.spec.target,
        redirect: route.spec.redirect,
        certificate: route.certificate.map(|status| certificate(status, now)),
    }
}

fn certificate(status: CertificateStatus, now: Timestamp) -> Certificate {
    let (health, state) = certificate_health(&status, now);
    Certificate {
        health,
        state,
        source: status.source.as_str(),
        issuer: status.issuer,
        expires_at: millis(status.expires_at),
        next_attempt: millis(status.next_attempt).filter(|_| !status.error.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balancer_lists_only_the_settings_in_use() {
        let trusted_proxies = EdgeSettings::parse_ranges("10.0.0.0/8,192.0.2.0/24").unwrap();
        let shown = balancer(&EdgeSettings { trusted_proxies, ..EdgeSettings::default() });
        assert_eq!(shown, [("Trusted proxies".to_owned(), "10.0.0.0/8, 192.0.2.0/24".to_owned())]);
    }
}
