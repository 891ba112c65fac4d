//! The routes that describe the daemon.

mod disk_usage;

use api::image::GetRegistriesRequest;
use api::node::GetNodeRequest;
use api::swarm::GetSwarmRequest;
use axum::response::IntoResponse;
use client::clock;
use docker_types::convert;
use docker_types::types::{ComponentVersion, SwarmInfo, SystemInfo, SystemVersion};
use oci::manifest::Platform;
use tonic::{Code, Response, Status};

use crate::http::{ApiVersion, Engine, Json, Result, Routes};

pub fn routes(routes: Routes) -> Routes {
    routes
        .route("GET /_ping", ping)
        .route("HEAD /_ping", ping)
        .route("GET /version", version)
        .route("GET /info", info)
        .route("GET /metrics", metrics)
        .route("GET /system/df", disk_usage::disk_usage)
}

/// Serves the metrics of all nodes to Prometheus. Docker has no such route.
async fn metrics(engine: Engine) -> Result<impl IntoResponse> {
    let text = client::metrics::of_all_nodes(&engine).await?;
    Ok(([("content-type", "text/plain; version=0.0.4; charset=utf-8")], text))
}

/// Returns the reply, or an empty one if the caller's role denies the RPC.
fn unless_denied<T: Default>(reply: Result<Response<T>, Status>) -> Result<T> {
    match reply {
        Err(status) if status.code() == Code::PermissionDenied => Ok(T::default()),
        reply => Ok(reply?.into_inner()),
    }
}

/// Reads only the node's memory, because most clients call this before every command.
async fn ping(mut engine: Engine) -> Result<impl IntoResponse> {
    let swarm = convert::swarm_info(&unless_denied(engine.swarm.get_swarm(GetSwarmRequest {}).await)?);
    let headers = [
        ("builder-version", "2"),
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        ("swarm", swarm_header(&swarm)),
    ];
    Ok((headers, "OK"))
}

/// A member that has lost its managers stays active, as in Docker.
fn swarm_header(swarm: &SwarmInfo) -> &'static str {
    match swarm.local_node_state.as_str() {
        "inactive" => "inactive",
        "locked" => "locked",
        _ if swarm.control_available => "active/manager",
        _ => "active/worker",
    }
}

async fn version(mut engine: Engine) -> Result<Json<SystemVersion>> {
    let node = unless_denied(engine.node.get_node(GetNodeRequest {}).await)?;
    let Platform { os, architecture: arch, .. } = Platform::host();
    let mut version = SystemVersion {
        min_api_version: ApiVersion::MIN.to_string(),
        os,
        arch,
        go_version: Some(String::new()),
        git_commit: Some(String::new()),
        ..convert::system_version(&node, &ApiVersion::CURRENT.to_string())
    };

    version.components = components(&version);
    Ok(Json(version))
}

/// `docker version` prints the details of the component `Engine` instead of the top-level fields.
fn components(version: &SystemVersion) -> Vec<ComponentVersion> {
    let details = [
        ("ApiVersion", version.api_version.as_str()),
        ("Arch", &version.arch),
        ("Experimental", "false"),
        ("KernelVersion", &version.kernel_version),
        ("MinAPIVersion", &version.min_api_version),
        ("Os", &version.os),
    ];

    let details = details.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    vec![
        ComponentVersion { name: "Engine".into(), version: version.version.clone(), details },
        ComponentVersion { name: "Orca".into(), version: env!("CARGO_PKG_VERSION").into(), ..Default::default() },
    ]
}

async fn info(mut engine: Engine, version: ApiVersion) -> Result<Json<SystemInfo>> {
    let node = unless_denied(engine.node.get_node(GetNodeRequest {}).await)?;
    let registries = unless_denied(engine.images.get_registries(GetRegistriesRequest {}).await)?;
    let swarm = client::system::swarm_info(&mut engine).await?;
    let mut info = convert::system_info(&node, &registries, swarm, clock::now());
    // Unlike `/version`, this uses the kernel's name for the architecture.
    info.architecture = std::env::consts::ARCH.into();
    if version < ApiVersion::DISCOVERED_DEVICES {
        info.discovered_devices.clear();
    }
    Ok(Json(info))
}
