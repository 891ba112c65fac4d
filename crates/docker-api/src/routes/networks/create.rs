//! `POST /networks/create`.

use api::network::{CreateRequest, CreateResponse};
use axum::http::StatusCode;
use client::networks::{self, OVERLAY, PREDEFINED};
use docker_types::types::{IpamConfig, NetworkCreateRequest, NetworkCreateResponse};

use crate::http::{ApiError, Engine, Json, Result};
use crate::routes::swarm::require_manager;

pub async fn create(
    mut engine: Engine,
    Json(body): Json<NetworkCreateRequest>,
) -> Result<(StatusCode, Json<NetworkCreateResponse>)> {
    check_drivers(&body)?;
    check_supported(&body)?;
    if body.driver == OVERLAY {
        require_manager(&mut engine).await?;
    }
    let CreateResponse { id, warnings } = networks::create(&mut engine, request(body)).await?;
    Ok((StatusCode::CREATED, Json(NetworkCreateResponse { id, warning: warnings.join("; ") })))
}

fn check_drivers(body: &NetworkCreateRequest) -> Result<()> {
    let missing = |name, choices| {
        Err(ApiError::not_found(format!("plugin {name:?} not found: Orca does not support plugins; use {choices}")))
    };
    match (body.driver.as_str(), body.ipam.driver.as_str()) {
        ("" | "bridge" | "macvlan" | "ipvlan" | OVERLAY, "" | "default") => Ok(()),
        (driver @ ("host" | "null"), _) => {
            Err(ApiError::forbidden(format!("only one instance of {driver:?} network is allowed")))
        }
        (driver, "" | "default") => missing(driver, "bridge, overlay, macvlan or ipvlan"),
        (_, ipam) => missing(ipam, "the default IPAM driver"),
    }
}

fn check_supported(body: &NetworkCreateRequest) -> Result<()> {
    let name = body.name.as_str();
    if PREDEFINED.contains(&name) || name == "default" {
        return Err(ApiError::forbidden(format!("operation is not permitted on predefined {name} network")));
    }

    let reason = if body.ingress {
        "Ingress is not supported: the routing mesh needs no ingress network"
    } else if body.config_only || !body.config_from.network.is_empty() {
        "ConfigOnly and ConfigFrom are not supported: set the options on the network itself"
    } else if !["", if body.driver == OVERLAY { "swarm" } else { "local" }].contains(&body.scope.as_str()) {
        "Scope must be swarm for the overlay driver, and local for all other drivers"
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(format!("cannot create network {name}: {reason}")))
}

fn request(body: NetworkCreateRequest) -> CreateRequest {
    let mut request = CreateRequest {
        name: body.name,
        driver: if body.driver.is_empty() { "bridge".into() } else { body.driver },
        options: body.options,
        labels: body.labels,
        internal: body.internal,
        attachable: body.attachable,
        ipv6: body.enable_ipv6,
        ipv4: body.enable_ipv4,
        ipam_options: body.ipam.options,
        ..CreateRequest::default()
    };

    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    for IpamConfig { subnet, ip_range, gateway, auxiliary_addresses } in body.ipam.config {
        request.subnets.extend(given(subnet));
        request.ranges.extend(ip_range.and_then(given));
        request.gateways.extend(given(gateway));
        request.auxiliary.extend(auxiliary_addresses);
    }
    request
}
