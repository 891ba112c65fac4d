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
    check_name(&body)?;

    let request = request(body);
    if request.is_for_swarm() {
        require_manager(&mut engine).await?;
    }
    let CreateResponse { id, warnings } = networks::create(&mut engine, request).await?;
    Ok((StatusCode::CREATED, Json(NetworkCreateResponse { id, warning: warnings.join("; ") })))
}

fn check_drivers(body: &NetworkCreateRequest) -> Result<()> {
    let missing = |name, choices| {
        Err(ApiError::not_found(format!(
            "plugin {name:?} not found: Orca does not support network plugins; use {choices}"
        )))
    };
    match (body.driver.as_str(), body.ipam.driver.as_str()) {
        ("" | "bridge" | "macvlan" | "ipvlan" | OVERLAY, "" | "default") => Ok(()),
        ("null", "" | "default") if body.config_only => Ok(()),
        (driver @ ("host" | "null"), _) => {
            Err(ApiError::forbidden(format!("only one instance of {driver:?} network is allowed")))
        }
        (driver, "" | "default") => missing(driver, "bridge, overlay, macvlan or ipvlan"),
        (_, ipam) => missing(ipam, "the default IPAM driver"),
    }
}

fn check_name(body: &NetworkCreateRequest) -> Result<()> {
    let name = body.name.as_str();
    if PREDEFINED.contains(&name) || name == "default" {
        return Err(ApiError::forbidden(format!("operation is not permitted on predefined {name} network")));
    }
    Ok(())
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
        config_only: body.config_only,
        config_from: Some(body.config_from.network).filter(|name| !name.is_empty()),
        scope: body.scope,
        ingress: body.ingress,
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
