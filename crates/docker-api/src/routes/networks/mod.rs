//! The routes for local and cluster networks.

mod create;

use std::time::Duration;

use api::network::ListRequest;
use axum::http::StatusCode;
use client::networks::{self, NetworkFilter, PREDEFINED};
use docker_types::types::{Network, NetworkConnectRequest, NetworkDisconnectRequest, NetworkPruneResponse};
use docker_types::{convert, parse};
use tonic::{Code, Status};

use super::prune_filters;
use crate::http::{ApiError, ApiVersion, Engine, Json, Name, Query, Result, Routes};

/// How long a list waits for the cluster's networks. Local projects must stay usable while the cluster has no leader.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /networks", list)
        .route("GET /networks/{name}", inspect)
        .route("DELETE /networks/{name}", remove)
        .route("POST /networks/create", create::create)
        .route("POST /networks/{name}/connect", connect)
        .route("POST /networks/{name}/disconnect", disconnect)
        .route("POST /networks/prune", prune)
}

fn warn(status: &Status) {
    tracing::debug!(error = status.message(), "failed to list cluster networks for an API client");
}

fn not_found(name: &str) -> ApiError {
    ApiError::not_found(format!("network {name} not found"))
}

/// Docker uses status 403 where the state of a network or an endpoint prevents a change.
fn change_error(status: Status) -> ApiError {
    let error = ApiError::from(status);
    if error.status == StatusCode::CONFLICT { ApiError::forbidden(error) } else { error }
}

async fn find(engine: &mut Engine, name: &str) -> Result<api::network::Network> {
    let found = networks::find(engine, name, warn).await;
    found.map_err(|status| if status.code() == Code::NotFound { not_found(name) } else { status.into() })
}

async fn list(mut engine: Engine, version: ApiVersion, query: Query) -> Result<Json<Vec<Network>>> {
    let filter = NetworkFilter::new(query.filters(NetworkFilter::KEYS)?)?;
    let mut found = match tokio::time::timeout(CLUSTER_TIMEOUT, networks::list(&mut engine, warn)).await {
        Ok(all) => all?,
        Err(_) => engine.networks.list_networks(ListRequest {}).await?.into_inner().networks,
    };
    found.retain(|network| filter.matches(network));
    if version >= ApiVersion(28) {
        found.iter_mut().for_each(|network| network.endpoints.clear());
    }
    Ok(Json(found.iter().filter_map(convert::network).collect()))
}

async fn inspect(mut engine: Engine, version: ApiVersion, Name(name): Name, query: Query) -> Result<Json<Network>> {
    let mut network = find(&mut engine, &name).await?;
    // Services can use the predefined networks, which Docker's CLI looks up in the swarm scope.
    let is_predefined = networks::PREDEFINED.contains(&networks::name(&network));
    let is_in = |scope: &str| scope == convert::network_scope(&network) || is_predefined && scope == "swarm";
    if let Some(scope) = query.get("scope").filter(|scope| !is_in(scope)) {
        // A local network may hide a cluster network of the same name.
        let mut all = networks::list(&mut engine, warn).await?.into_iter();
        let other = all.find(|other| networks::name(other) == name && convert::network_scope(other) == scope);
        network = other.ok_or_else(|| not_found(&name))?;
    }

    let mut object = convert::network(&network).ok_or_else(|| not_found(&name))?;
    object.status = convert::network_status(&network).filter(|_| version >= ApiVersion::NETWORK_STATUS);
    if query.flag("verbose") && network.stack.is_some() {
        networks::add_services(&mut engine, &mut network).await?;
        object.services = Some(convert::network_services(&network));
    }
    Ok(Json(object))
}

async fn connect(mut engine: Engine, Name(network): Name, Json(body): Json<NetworkConnectRequest>) -> Result<()> {
    let NetworkConnectRequest { container, endpoint_config } = body;
    // The response has no place for warnings. They concern driver options that Docker ignores too.
    let attachment = parse::endpoint(&network, endpoint_config, &mut Vec::new()).map_err(ApiError::bad_request)?;
    networks::connect(&mut engine, &container, attachment).await.map_err(change_error)
}

/// Ignores `Force`, with which Docker removes the endpoint of a missing container. An endpoint never outlives its
/// container in Orca.
async fn disconnect(mut engine: Engine, Name(network): Name, Json(body): Json<NetworkDisconnectRequest>) -> Result<()> {
    networks::disconnect(&mut engine, &body.container, &network, false).await.map_err(change_error)
}

async fn remove(mut engine: Engine, Name(name): Name) -> Result<StatusCode> {
    let is_optional = networks::DOCKER_SWARM_NETWORKS.contains(&name.as_str());
    let network = match find(&mut engine, &name).await {
        Err(error) if is_optional && error.status == StatusCode::NOT_FOUND => return Ok(StatusCode::NO_CONTENT),
        found => found?,
    };

    let name = networks::name(&network);
    if PREDEFINED.contains(&name) {
        return Err(ApiError::forbidden(format!("{name} is a pre-defined network and cannot be removed")));
    }
    networks::remove(&mut engine, &network).await.map_err(change_error)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn prune(mut engine: Engine, query: Query) -> Result<Json<NetworkPruneResponse>> {
    let filters = prune_filters::parse(&query, &["label", "label!", "until"])?;
    let request = networks::prune_request(&prune_filters::resolve(&filters)?)?;
    Ok(Json(NetworkPruneResponse { networks_deleted: networks::prune(&mut engine, request, warn).await? }))
}
