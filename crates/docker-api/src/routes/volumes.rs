//! The routes for the volumes of this node.

use api::node::{InspectVolumeRequest, ListVolumesRequest};
use api::types::VolumeSpec;
use axum::http::StatusCode;
use client::volumes;
use docker_types::convert;
use docker_types::types::{Volume, VolumeCreateRequest, VolumeListResponse, VolumePruneResponse};
use tonic::{Code, Status};

use super::prune_filters;
use super::swarm::require_manager;
use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result, Routes};

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /volumes", list)
        .route("POST /volumes/create", create)
        .route("GET /volumes/{name}", inspect)
        .route("PUT /volumes/{name}", update)
        .route("DELETE /volumes/{name}", remove)
        .route("POST /volumes/prune", prune)
}

/// Converts an error about the volume `name`, with the phrases that clients look for.
fn volume_error(name: &str, status: Status) -> ApiError {
    match status.code() {
        Code::NotFound => ApiError::not_found(format!("get {name}: no such volume")),
        Code::FailedPrecondition => {
            ApiError::conflict(format!("remove {name}: volume is in use - {}", status.message()))
        }
        _ => status.into(),
    }
}

async fn list(mut engine: Engine, query: Query) -> Result<Json<VolumeListResponse>> {
    let filters = query.filters(volumes::FILTERS)?;
    let dangling = filters.bool_value("dangling")?;
    let all = engine.node.list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let selected = all.iter().filter(|volume| volumes::matches(volume, &filters, dangling));
    Ok(Json(VolumeListResponse { volumes: selected.map(convert::volume).collect(), warnings: None }))
}

async fn create(engine: Engine, Json(body): Json<VolumeCreateRequest>) -> Result<(StatusCode, Json<Volume>)> {
    let VolumeCreateRequest { name, driver, driver_opts, labels, cluster_volume_spec } = body;
    let driver = model::parse_volume_driver(&driver).map_err(ApiError::not_found)?;
    if cluster_volume_spec.is_some() {
        return Err(ApiError::bad_request(
            "ClusterVolumeSpec is not supported: Orca has no CSI plugins; use a local volume",
        ));
    }
    let spec = VolumeSpec { labels, driver, driver_opts, ..VolumeSpec::default() };
    let volume = volumes::create(&engine, Some(name), spec).await?;
    Ok((StatusCode::CREATED, Json(convert::volume(&volume))))
}

async fn inspect(mut engine: Engine, Name(name): Name) -> Result<Json<Volume>> {
    let volume = engine.node.inspect_volume(InspectVolumeRequest { volume: name.clone() }).await;
    Ok(Json(convert::volume(volume.map_err(|status| volume_error(&name, status))?.get_ref())))
}

/// Responds as Docker does in a swarm without CSI volumes, which are the only volumes that can be updated.
async fn update(mut engine: Engine, Name(name): Name) -> Result<()> {
    require_manager(&mut engine).await?;
    Err(ApiError::not_found(format!(
        "cluster volume {name} not found: only CSI volumes can be updated, and Orca has none"
    )))
}

async fn remove(engine: Engine, Name(name): Name, query: Query) -> Result<StatusCode> {
    volumes::remove(&engine, name.clone(), query.flag("force")).await.map_err(|status| volume_error(&name, status))?;
    Ok(StatusCode::NO_CONTENT)
}

async fn prune(mut engine: Engine, version: ApiVersion, query: Query) -> Result<Json<VolumePruneResponse>> {
    let filters = prune_filters::parse(&query, volumes::PRUNE_FILTERS)?;
    // Before API 1.42, a prune included named volumes.
    let all = filters.bool_value("all")?.unwrap_or(version < ApiVersion(42));
    let reply = volumes::prune(&mut engine, volumes::prune_request(all, &filters)).await?;
    Ok(Json(VolumePruneResponse { volumes_deleted: reply.removed, space_reclaimed: reply.reclaimed }))
}
