//! `/services`.

use std::time::Duration;

use api::control::{UpdateServiceRequest, WatchStackRequest};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use client::networks::{self, PREDEFINED};
use client::pinned_image::check_kept_image;
use client::services::{generate_name, rollback_request, update_request};
use docker_types::json::from_value;
use docker_types::types::{ServiceSpec, ServiceStatus, ServiceUpdateResponse, SwarmObjectCreated};
use docker_types::{round_trip, select};
use model::access::Role;
use model::{EndpointMode, Network};
use serde_json::{Value, json};

use super::image::{credentials_to_store, prepare_image};
use super::state::{self, find_service, rejected};
use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result, json_array};
use crate::registry_auth;

/// How long the creation of a service waits for its VIPs and ports.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of networks in a request. Each may need a lookup.
const MAX_NETWORKS: usize = 1024;

pub async fn list(mut engine: Engine, query: Query) -> Result<Response> {
    let filters = query.filters(&["id", "label", "mode", "name", "runtime"])?;
    let mut services = match query.flag("status") {
        true => with_statuses(&mut engine).await?,
        false => state::services(&mut engine).await?.into_iter().map(|service| (service, None)).collect(),
    };
    services
        .retain(|(it, _)| select::service_matches(&filters, it) && filters.any("runtime", |name| name == "container"));
    let networks = state::networks(&mut engine).await?;
    let reader = engine.caller().role;
    let show = move |(service, status): (model::Service, Option<ServiceStatus>)| {
        let mut shown = round_trip::show(&service, &networks, reader);
        if let Some(status) = status {
            shown["ServiceStatus"] = json!(status);
        }
        shown
    };
    Ok(json_array(futures::stream::iter(services.into_iter().map(show).map(Ok))))
}

async fn with_statuses(engine: &mut Engine) -> Result<Vec<(model::Service, Option<ServiceStatus>)>> {
    state::require_manager(engine).await?;
    let mut services = engine.control.counted_services(None).await?;
    services.retain(|(service, _)| state::is_visible(service));
    let with_status = |(service, counts): (model::Service, model::TaskCounts)| {
        // Swarm counts the completed tasks only of jobs.
        let completed_tasks = if service.spec.mode.is_job() { counts.completed } else { 0 };
        (service, Some(ServiceStatus { running_tasks: counts.running, desired_tasks: counts.desired, completed_tasks }))
    };
    Ok(services.into_iter().map(with_status).collect())
}

pub async fn inspect(mut engine: Engine, Name(name): Name, query: Query) -> Result<Json<Value>> {
    let service = find_service(&mut engine, &name).await?;
    let networks = state::networks(&mut engine).await?;
    let mut shown = round_trip::show(&service, &networks, engine.caller().role);
    if query.flag("insertDefaults") {
        round_trip::insert_defaults(&mut shown["Spec"], &service.spec);
    }
    Ok(Json(shown))
}

pub async fn create(
    mut engine: Engine,
    headers: HeaderMap,
    Json(sent): Json<Value>,
) -> Result<(StatusCode, Json<SwarmObjectCreated>)> {
    let mut given: ServiceSpec = from_value(&sent)?;
    state::require_manager(&mut engine).await?;
    if given.name.is_empty() {
        given.name = generate_name(&mut engine, &given.task_template.container_spec.image).await?;
    }

    let (mut spec, mut warnings) = accept(&mut engine, given, &sent, None).await?;
    warnings.extend(prepare_image(&mut engine, &mut spec, &[], &headers).await);
    let credentials = credentials_to_store(&spec, &headers)?;
    let created = client::services::create(&mut engine, spec, credentials).await.map_err(rejected)?;
    warnings.extend(created.warnings);

    let id = created.id;
    // The service exists even if no address or port is left for it.
    let _ = tokio::time::timeout(ALLOCATION_TIMEOUT, allocated(&mut engine, id.clone())).await;
    Ok((StatusCode::CREATED, Json(SwarmObjectCreated { id, warnings })))
}

/// Returns whether the managers allocate a VIP or a port for the service. The default bridge has no VIPs.
fn needs_endpoint(spec: &model::ServiceSpec) -> bool {
    let has_network = spec.network.attachments().iter().any(|on| on.network != "bridge");
    let needs_ports = !spec.ports.is_empty() && spec.mode.slots() != Some(0);
    needs_ports || has_network && spec.endpoint_mode == EndpointMode::Vip
}

/// Waits until a new service has its VIPs and ports. The allocation changes the service's version, which would fail an
/// update that follows immediately.
async fn allocated(engine: &mut Engine, id: String) -> Result<()> {
    let is_pending = |it: &model::Service| needs_endpoint(&it.spec) && it.endpoint == model::Endpoint::default();
    let request = WatchStackRequest { stack: String::new(), services: vec![id] };
    let mut updates = engine.control.watch_stack(request).await?.into_inner();
    while let Some(update) = updates.message().await? {
        let services: Vec<model::Service> = state::decode(update.services)?;
        if !update.delta.is_some_and(|delta| delta.same_services) && !services.iter().any(is_pending) {
            break;
        }
    }
    Ok(())
}

pub async fn update(
    mut engine: Engine,
    version: ApiVersion,
    Name(name): Name,
    query: Query,
    headers: HeaderMap,
    Json(sent): Json<Value>,
) -> Result<Json<ServiceUpdateResponse>> {
    let mut given: ServiceSpec = from_value(&sent)?;
    let current = find_service(&mut engine, &name).await?;
    if version < ApiVersion::SERVICE_SWAP {
        round_trip::keep_swap(&mut given, &current.spec);
    }

    let expected_version = state::expected_version(&query, "service")?;
    if expected_version != current.meta.version {
        return Err(state::out_of_sequence());
    }
    // Both values select the same credentials, because all revisions of a service share them.
    if !matches!(query.get("registryAuthFrom"), None | Some("spec" | "previous-spec")) {
        return Err(ApiError::bad_request("unsupported registryAuthFrom value: expected spec or previous-spec"));
    }

    let (request, mut warnings) = match query.get("rollback") {
        Some("previous") => (rollback_request(&current), Vec::new()),
        None | Some("none") => {
            let (mut spec, mut warnings) = accept(&mut engine, given, &sent, Some(&current.spec)).await?;
            check_immutable(&current.spec, &spec)?;
            if engine.caller().role == Role::Admin {
                check_kept_image(&engine, &spec, &current.spec, registry_auth::from_headers(&headers)).await?;
            }

            warnings.extend(prepare_image(&mut engine, &mut spec, std::slice::from_ref(&current.spec), &headers).await);
            let registry_credentials = credentials_to_store(&spec, &headers)?;
            (UpdateServiceRequest { registry_credentials, ..update_request(&current, spec) }, warnings)
        }
        Some(other) => return Err(ApiError::bad_request(format!("unrecognized rollback option {other}"))),
    };

    warnings.extend(client::services::update(&mut engine, request).await.map_err(rejected)?.warnings);
    Ok(Json(ServiceUpdateResponse { warnings }))
}

fn check_immutable(before: &model::ServiceSpec, after: &model::ServiceSpec) -> Result<()> {
    if before.name != after.name {
        return Err(ApiError::not_implemented("renaming services is not supported"));
    }
    if before.mode.as_str() != after.mode.as_str() {
        let is_rescheduled = before.schedule.is_some() != after.schedule.is_some();
        let hint = if is_rescheduled { ": a schedule makes it a job, so remove it and create it again" } else { "" };
        return Err(ApiError::not_implemented(format!("service mode change is not allowed{hint}")));
    }
    Ok(())
}

pub async fn remove(mut engine: Engine, Name(name): Name) -> Result<()> {
    let service = find_service(&mut engine, &name).await?;
    client::services::remove(&mut engine, &service).await.map_err(rejected)
}

/// Returns the spec to store for `given`, which was read from `sent`, and the warnings for the client.
async fn accept(
    engine: &mut Engine,
    mut given: ServiceSpec,
    sent: &Value,
    current: Option<&model::ServiceSpec>,
) -> Result<(model::ServiceSpec, Vec<String>)> {
    if given.attachments().len() > MAX_NETWORKS {
        return Err(ApiError::bad_request(format!("a service can have at most {MAX_NETWORKS} networks")));
    }

    let networks = state::networks(engine).await?;
    let attached = current.map_or(&[][..], |spec| spec.network.attachments());
    given.task_template.networks = given.attachments().to_vec();
    for attachment in &mut given.task_template.networks {
        if !attached.iter().any(|known| known.local && known.network == attachment.target) {
            attachment.target = resolve_network(engine, &attachment.target, &networks).await?;
        }
    }

    let mut warnings = Vec::new();
    let mut spec = round_trip::accept(&given, current, &networks, &mut warnings)?;
    round_trip::record(&mut spec, &given, sent, &networks);
    if let Some(current) = current {
        round_trip::keep_pin(&mut spec, current, engine.caller().role);
        round_trip::keep_platforms(&mut spec, current);
    }

    if let Some(route) = spec.routes.first().filter(|_| current.is_none_or(|it| it.routes.is_empty()))
        && let Some(problem) = client::routes::proxy_port_problems(engine, route).await?.pop()
    {
        return Err(ApiError::conflict(problem));
    }
    Ok((spec, warnings))
}

/// Returns the full ID of a cluster network, or the name of a built-in network.
async fn resolve_network(engine: &mut Engine, target: &str, networks: &[Network]) -> Result<String> {
    if PREDEFINED.contains(&target) {
        return Ok(target.to_owned());
    }

    let error = match select::object("network", networks, target, |it| (it.id.to_string(), it.spec.name.as_str())) {
        Ok(network) => return Ok(network.id.to_string()),
        Err(error) => error,
    };
    let local = networks::find(engine, target, |_| ()).await.ok().and_then(|found| found.network);

    match local.ok_or(error)?.name {
        name if PREDEFINED.contains(&name.as_str()) => Ok(name),
        name => Err(ApiError::forbidden(format!(
            "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, such as \
             those created with the overlay driver."
        ))),
    }
}

#[cfg(test)]
mod tests {
    use model::{AttachmentSpec, NetworkMode};

    use super::*;

    #[test]
    fn creation_waits_for_no_vip_on_the_default_bridge() {
        for (name, expected) in [("bridge", false), ("backend", true)] {
            let network = NetworkMode::Networks(vec![AttachmentSpec { network: name.into(), ..Default::default() }]);
            let spec = model::ServiceSpec { network, endpoint_mode: EndpointMode::Vip, ..Default::default() };
            assert_eq!(needs_endpoint(&spec), expected, "{name}");
        }
    }
}
