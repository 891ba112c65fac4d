//! Connects containers to networks and disconnects them.

use client::networks;
use docker_types::parse;
use docker_types::types::{NetworkConnectRequest, NetworkDisconnectRequest};

use super::change_error;
use crate::http::{ApiError, Engine, Json, Name, Result};

pub async fn connect(mut engine: Engine, Name(network): Name, Json(body): Json<NetworkConnectRequest>) -> Result<()> {
    let NetworkConnectRequest { container, endpoint_config } = body;
    // The response has no place for warnings. They concern driver options that Docker ignores too.
    let attachment = parse::endpoint(&network, endpoint_config, &mut Vec::new()).map_err(ApiError::bad_request)?;
    networks::connect(&mut engine, &container, attachment).await.map_err(change_error)
}

/// Ignores `Force`, with which Docker removes the endpoint of a missing container. An endpoint never outlives its
/// container in Orca.
pub async fn disconnect(
    mut engine: Engine,
    Name(network): Name,
    Json(body): Json<NetworkDisconnectRequest>,
) -> Result<()> {
    networks::disconnect(&mut engine, &body.container, &network, false).await.map_err(change_error)
}
