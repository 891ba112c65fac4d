//! Connects containers to networks and disconnects them.
//!
//! Tools that recreate a container disconnect and connect every network that inspect lists. That includes `host` and
//! `none`, which are modes in Orca, so such requests succeed without a change.

use api::client::Connection;
use api::network::{ConnectRequest, DisconnectRequest};
use docker_types::convert::summary::{addressless_network, is_up};
use model::AttachmentSpec;
use tonic::{Code, Status};

use crate::containers::inspect;

/// Connects a container to a network.
///
/// # Errors
/// As in Docker, connecting twice is an error only if the container is running.
pub async fn connect(client: &mut Connection, container: &str, to: AttachmentSpec) -> Result<(), Status> {
    let network = to.network.clone();
    let request = ConnectRequest { container: container.into(), attachment: Some(to.into()) };
    let Err(status) = client.networks.connect_network(request).await else { return Ok(()) };
    let network = match network_name(client, &network).await {
        Ok(name) if is_refusal(&status) => name,
        Err(missing) if status.code() == Code::NotFound => return Err(missing),
        // A worker cannot find an overlay network that it does not use, which must not hide the managers' reason.
        _ => return Err(status),
    };

    let container = inspect(client, container).await?;
    let is_connected = addressless_network(&container) == Some(network.as_str())
        || container.attachments.iter().any(|attachment| attachment.network == network);
    if !is_connected {
        return Err(status);
    }

    if is_up(&container) && network != "none" {
        // Clients match this text.
        let name = container.name;
        return Err(Status::already_exists(format!("endpoint with name {name} already exists in network {network}")));
    }
    Ok(())
}

/// Disconnects a container from a network.
///
/// # Errors
/// Without `force`, fails if the container is not connected, or is running in the host network.
pub async fn disconnect(client: &mut Connection, container: &str, network: &str, force: bool) -> Result<(), Status> {
    let request = DisconnectRequest { network: network.into(), container: container.into(), force };
    let Err(status) = client.networks.disconnect_network(request).await else { return Ok(()) };
    // The network is looked up only now, because a stopped container can be disconnected from a deleted network.
    let network = network_name(client, network).await?;
    if !is_refusal(&status) {
        return Err(status);
    }

    let container = inspect(client, container).await?;
    match addressless_network(&container).filter(|mode| *mode == network) {
        Some("host") if is_up(&container) => {
            Err(Status::invalid_argument("a running container cannot be disconnected from the host network"))
        }
        Some(_) => Ok(()),
        None => Err(status),
    }
}

/// Returns whether the state of the container or the network can be the reason for `status`.
fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::AlreadyExists | Code::FailedPrecondition | Code::InvalidArgument)
}

async fn network_name(client: &mut Connection, text: &str) -> Result<String, Status> {
    match super::find(client, text, |_| {}).await {
        Ok(network) => Ok(super::name(&network).to_owned()),
        Err(status) if status.code() == Code::NotFound => Err(Status::not_found(format!("network {text} not found"))),
        Err(status) => Err(status),
    }
}
