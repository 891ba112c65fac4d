//! Locates containers on other nodes. Managers proxy requests for such a container to its node.

use api::control::{LocateContainerRequest, LocateContainerResponse};
use api::node::InspectContainerRequest;
use tonic::Code;

use super::Client;
use crate::error::{Error, Result};

/// Finds a container and returns a client for its node, along with the name or ID to use there. Searches this node
/// first, then the cluster's tasks. Accepts the name or ID of a container or a task.
pub async fn find(client: &Client, name: &str) -> Result<(Client, String)> {
    let mut local = client.clone();
    let request = InspectContainerRequest { container: name.into(), size: false };
    let missing = match local.node.inspect_container(request).await {
        Ok(_) => return Ok((local, name.to_owned())),
        Err(status) if status.code() == Code::NotFound => status,
        Err(status) => return Err(status.into()),
    };

    match local.control.locate_container(LocateContainerRequest { name: name.into() }).await {
        Ok(reply) => {
            let LocateContainerResponse { node, container, .. } = reply.into_inner();
            let here = local.local_node().await?;
            Ok((if node == here { local } else { client.for_node(&node)? }, container))
        }
        Err(status) if status.code() == Code::NotFound => Err(missing.into()),
        // This node is a worker, or its manager cannot search the cluster right now.
        Err(status) => Err(Error::Daemon {
            message: format!("{} on this node; cannot search other nodes: {}", missing.message(), status.message()),
            code: None,
            missing: true,
        }),
    }
}
