//! Checks HTTP routes before a deployment, and reports their status.

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, ListRoutesRequest, PlanRequest};
use api::rejected_setting::RejectedSetting;
use client::routes::RouteTable;
use compose_spec::{Position, Project, ResourceKind};
use model::{ROUTES_ATTRIBUTE, ServiceSpec};
use tonic::Code;

use super::findings::at_attribute;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::warnings;

/// Checks that the proxy can listen on the connected node, if any of the swarm services has a route. Only an admin may
/// run a node's checks, so this passes for other users.
///
/// # Errors
/// Returns [`Error::Preflight`], with the file and line if the services come from a `project`.
pub async fn check_proxy_ports(session: &Session, project: Option<&Project>, services: &[ServiceSpec]) -> Result<()> {
    let Some((spec, route)) = services.iter().find_map(|spec| Some((spec, spec.routes.first()?))) else {
        return Ok(());
    };

    let reasons = client::routes::proxy_port_problems(session.connection(), route).await?;
    let problems = Vec::from_iter(reasons.into_iter().map(|reason| match project {
        Some(project) => at_attribute(project, spec.key(), ROUTES_ATTRIBUTE, &route.name(), &reason),
        None => reason,
    }));
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}

/// Fails if the managers would reject a route of `request`, so that `up` stops before it recreates networks or volumes.
/// Other rejections are ignored, because those steps may resolve them.
pub(crate) async fn check_conflicts(session: &Session, project: &Project, request: ApplyStackRequest) -> Result<()> {
    match session.control().plan(PlanRequest { change: Some(Change::ApplyStack(request)), save: false }).await {
        Err(status) if RejectedSetting::from_status(&status).is_some() => Err(locate_rejection(project, status.into())),
        _ => Ok(()),
    }
}

/// Waits until the proxy of every responsive node has the current routes and tasks of the services with these full
/// names. A failed request is only a warning, because the deployment has already succeeded.
pub async fn wait_for_proxies(session: &Session, services: Vec<String>) {
    if services.is_empty() {
        return;
    }
    if let Err(status) = session.control().list_routes(ListRoutesRequest { services, wait_for_proxies: true }).await {
        session.reporter().warn(&format!("cannot wait for the proxies: {}", status.message()));
    }
}

/// Reports the URLs of the services with these full names, and warns about known problems. A failed request is only a
/// warning, because the deployment has already succeeded.
pub async fn report_urls(session: &Session, services: Vec<String>) {
    let table = fetch_table(session, services).await;
    for route in &table.routes {
        let is_pending = route.certificate.as_ref().is_some_and(|status| !status.expires_at.is_set());
        let status = if is_pending { "Certificate pending" } else { "Published" };
        session.reporter().done("Route", &route.url, status);
    }
    warn_about_problems(session, &table);
}

/// Like [`report_urls`], but reports only the problems.
pub async fn report_problems(session: &Session, services: Vec<String>) {
    warn_about_problems(session, &fetch_table(session, services).await);
}

async fn fetch_table(session: &Session, services: Vec<String>) -> RouteTable {
    if services.is_empty() {
        return RouteTable::default();
    }

    RouteTable::fetch(session.connection(), services).await.unwrap_or_else(|error| {
        session.reporter().warn(&format!("cannot list the routes: {error}"));
        RouteTable::default()
    })
}

fn warn_about_problems(session: &Session, table: &RouteTable) {
    warnings::report(session.reporter(), table.problems().iter().map(|problem| format!("the {problem}")));
}

/// Adds the file and line to an error with which the managers rejected a part of `project`.
pub fn locate_rejection(project: &Project, error: Error) -> Error {
    let Error::Request(status) = &error else { return error };
    let position = match RejectedSetting::from_status(status) {
        Some(setting) => locate(project, setting),
        None if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) => {
            locate_named_service(project, status.message())
        }
        None => None,
    };

    match position {
        Some((at, path)) => Error::Preflight(vec![format!("{at}{path}: {}", status.message())]),
        None => error,
    }
}

/// Finds the first service of `project` that a refusal names.
fn locate_named_service(project: &Project, message: &str) -> Option<(Position, String)> {
    message.split("service ").skip(1).find_map(|rest| {
        let name = rest.split([' ', ':', ',', ';']).next()?.trim_matches('"');
        locate(project, RejectedSetting { kind: "service", name, attributes: "", value: "" })
    })
}

fn locate(project: &Project, setting: RejectedSetting<'_>) -> Option<(Position, String)> {
    let RejectedSetting { kind, name, attributes, value } = setting;
    match kind {
        "service" => {
            let key = name.strip_prefix(&project.name)?.strip_prefix(['-', '_'])?;
            let attributes = Vec::from_iter(attributes.split_terminator(','));
            Some(project.locate(project.service(key)?.name, &attributes, value))
        }
        "container" => {
            let service = project.services().find(|service| service.text("container_name") == Some(name))?;
            Some(project.locate(service.name, &["container_name"], name))
        }
        "network" => project.locate_resource(ResourceKind::Network, name),
        "volume" => project.locate_resource(ResourceKind::Volume, name),
        "secret" => project.locate_resource(ResourceKind::Secret, name),
        "config" => project.locate_resource(ResourceKind::Config, name),
        _ => None,
    }
}
