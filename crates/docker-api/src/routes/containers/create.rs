//! Creates containers and changes their settings.

use api::missing::Missing;
use api::node::{Image, InspectImageRequest};
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use client::containers;
use docker_types::container::{
    ContainerCreate, HostConfig, container_body, container_create, container_update, update_body,
};
use docker_types::types::{ContainerCreateResponse, ContainerUpdateResponse};
use serde_json::Value;
use tonic::Code;

use super::uninterrupted;
use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result};
use crate::routes::images::reference::check_platform;

pub async fn create(
    mut engine: Engine,
    version: ApiVersion,
    query: Query,
    headers: HeaderMap,
    Json(json): Json<Value>,
) -> Result<(StatusCode, Json<ContainerCreateResponse>)> {
    let mut body = container_body(&json)?;
    if body == ContainerCreate::default() {
        return Err(ApiError::bad_request("config cannot be empty in order to create a container"));
    }
    if !body.image.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) && !body.image.starts_with("sha256:") {
        body.image.parse::<oci::Reference>().map_err(ApiError::bad_request)?;
    }

    apply_old_defaults(&mut body.host_config, version);
    if let Some(platform) = query.get("platform").filter(|_| version >= ApiVersion(41)) {
        check_platform(&body.image, &find_image(&mut engine, &body.image).await?, platform)?;
    }

    // In the model, any entrypoint discards the image's command. In Docker, an empty list does not.
    if body.entrypoint.as_ref().is_some_and(Vec::is_empty) && body.cmd.as_ref().is_none_or(Vec::is_empty) {
        let image = find_image(&mut engine, &body.image).await?;
        let config: Value = serde_json::from_str(&image.config_json).unwrap_or_default();
        body.cmd = serde_json::from_value(config["config"]["Cmd"].clone()).ok();
    }

    let mut warnings = Vec::new();
    let has_volume_mounts = body.host_config.mounts.iter().any(|mount| mount.kind == "volume");
    if version >= ApiVersion::VOLUME_DRIVER_WARNING && has_volume_mounts && !body.host_config.volume_driver.is_empty() {
        warnings.push("VolumeDriver does not apply to the volumes in Mounts: set the driver of each mount".to_owned());
    }

    let mut request = container_create(body, &mut warnings)?;
    request.name = Some(query.get("name").unwrap_or_default().to_owned());
    let is_replica = request.spec.as_ref().and_then(|it| model::compose_label::replica_number(&it.labels)).is_some();
    let created = uninterrupted(async move {
        let created = containers::create(&engine, request).await;
        match created {
            Ok(mut created) if is_replica => {
                let warning = adopt_copy(&mut engine, &headers, &created.id).await;
                created.warnings.extend(warning);
                Ok(created)
            }
            Ok(created) => Ok(created),
            // Clients take status 404 to mean that they must pull the image.
            Err(status) if status.code() == Code::NotFound && !Missing::Image.is_cause_of(&status) => {
                Err(ApiError::bad_request(status.message()))
            }
            Err(status) => Err(ApiError::from(status)),
        }
    });

    let created = created.await?;
    warnings.extend(created.warnings);
    Ok((StatusCode::CREATED, Json(ContainerCreateResponse { id: created.id, warnings })))
}

/// Returns a copy of a project's container to its service. Returns a warning if that fails.
async fn adopt_copy(engine: &mut Engine, headers: &HeaderMap, container: &str) -> Option<String> {
    // Docker Compose brings its own secrets and configs, which may be newer than those of the service.
    if headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.contains("compose/")) {
        return None;
    }

    let error = containers::compose_owned::adopt(engine, container).await.err()?;
    let error = ApiError::from(error);
    tracing::warn!(container, %error, "failed to return a recreated container to its service");
    Some(format!(
        "The container lacks the secrets, configs and routes of its service until the next `orca up`: {error}"
    ))
}

/// Source: `postContainersCreate` in moby.
fn apply_old_defaults(host: &mut HostConfig, version: ApiVersion) {
    // These clients remove the container themselves.
    host.auto_remove &= version >= ApiVersion(25);
    if version < ApiVersion(40) && host.ipc_mode.is_empty() {
        host.ipc_mode = "shareable".into();
    }
    if version < ApiVersion(42) {
        host.console_size = [0, 0];
    }
}

async fn find_image(engine: &mut Engine, name: &str) -> Result<Image> {
    Ok(engine.node.inspect_image(InspectImageRequest { image: name.into() }).await?.into_inner())
}

pub async fn rename(mut engine: Engine, Name(container): Name, query: Query, headers: HeaderMap) -> Result<StatusCode> {
    let name = query.get("name").ok_or_else(|| ApiError::bad_request("Neither old nor new names may be empty"))?;
    containers::rename(&engine, container, name.into()).await?;
    adopt_copy(&mut engine, &headers, name).await;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn update(
    engine: Engine,
    version: ApiVersion,
    Name(name): Name,
    Json(json): Json<Value>,
) -> Result<Json<ContainerUpdateResponse>> {
    let mut warnings = Vec::new();
    let (resources, restart) = update_body(&json)?;
    let mut request = container_update(name, resources, &restart, &mut warnings)?;
    // These clients always send 0, which would remove the limit.
    if version < ApiVersion(40) {
        request.limits.get_or_insert_default().pids = None;
    }
    warnings.extend(containers::update(&engine, request).await?);
    Ok(Json(ContainerUpdateResponse { warnings }))
}
