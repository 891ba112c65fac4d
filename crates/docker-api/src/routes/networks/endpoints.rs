//! Connects containers to networks and disconnects them.
//!
//! Tools that recreate a container disconnect and connect every network that inspect lists. That includes `host` and
//! `none`, which are modes in Orca, so such requests succeed without a change.

use api::node::{Container, InspectContainerRequest};
use client::networks;
use docker_types::convert::summary::{addressless_network, is_up};
use docker_types::parse;
use docker_types::types::{NetworkConnectRequest, NetworkDisconnectRequest};
use tonic::{Code, Status};

use super::{change_error, find};
use crate::http::{ApiError, Engine, Json, Name, Result};

/// As in Docker, connecting twice is an error only if the container is running.
pub async fn connect(mut engine: Engine, Name(network): Name, Json(body): Json<NetworkConnectRequest>) -> Result<()> {
    let NetworkConnectRequest { container, endpoint_config } = body;
    // The response has no place for warnings. They concern driver options that Docker ignores too.
    let attachment = parse::endpoint(&network, endpoint_config, &mut Vec::new()).map_err(ApiError::bad_request)?;
    let Err(status) = networks::connect(&engine, container.clone(), attachment).await else { return Ok(()) };
    let (container, network) = look_up(&mut engine, container, &network, &status).await?;
    let is_connected = addressless_network(&container) == Some(network.as_str())
        || container.attachments.iter().any(|attachment| attachment.network == network);
    if !is_connected {
        return Err(change_error(status));
    }

    if is_up(&container) && network != "none" {
        // Clients match this text.
        let name = container.name;
        return Err(ApiError::forbidden(format!("endpoint with name {name} already exists in network {network}")));
    }
    Ok(())
}

/// Ignores `Force`, with which Docker removes the endpoint of a missing container. An endpoint never outlives its
/// container in Orca.
pub async fn disconnect(
    mut engine: Engine,
    Name(network): Name,
    Json(body): Json<NetworkDisconnectRequest>,
) -> Result<()> {
    let disconnected = networks::disconnect(&engine, body.container.clone(), network.clone(), false).await;
    let Err(status) = disconnected else { return Ok(()) };
    // The network is looked up only now, because a stopped container can be disconnected from a deleted network.
    let (container, network) = look_up(&mut engine, body.container, &network, &status).await?;
    match addressless_network(&container).filter(|mode| *mode == network) {
        Some("host") if is_up(&container) => {
            Err(ApiError::bad_request("a running container cannot be disconnected from the host network"))
        }
        Some(_) => Ok(()),
        None => Err(change_error(status)),
    }
}

/// Returns the container and the network's name of a change that the node refused with `status`.
///
/// # Errors
/// Fails if either does not exist, and with `status` if their state is not the reason for it.
async fn look_up(
    engine: &mut Engine,
    container: String,
    network: &str,
    status: &Status,
) -> Result<(Container, String)> {
    let network = find(engine, network).await?;
    if !matches!(status.code(), Code::AlreadyExists | Code::FailedPrecondition | Code::InvalidArgument) {
        return Err(status.clone().into());
    }
    let container = engine.node.inspect_container(InspectContainerRequest { container, size: false }).await?;
    Ok((container.into_inner(), networks::name(&network).to_owned()))
}
