//! Locates containers on other nodes. Managers proxy requests for such a container to its node.

use api::control::{LocateContainerRequest, LocateContainerResponse};
use api::node::InspectContainerRequest;
use model::Service;
use tonic::Code;

use super::{Client, services};
use crate::error::{Error, Result};

/// The length of the IDs that `orca ps` shows.
const SHORT_ID_LENGTH: usize = 12;

/// What a name refers to.
pub enum Located {
    /// A client for the container's node, and the name or ID to use there.
    Container(Client, String),
    /// A client for the service's managers, and the service.
    Service(Client, Box<Service>),
}

/// Finds a container as [`find`] does, or the service with exactly this name. A container's name comes first, but a
/// name such as `db` means the service rather than the start of a container's ID.
pub async fn container_or_service(client: &Client, name: &str) -> Result<Located> {
    let container = find(client, name).await;

    let may_be_prefix = name.len() < SHORT_ID_LENGTH && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_certain = container.is_ok() && (!may_be_prefix || has_container_named(client, name).await);
    // A worker cannot list services. The error about the container says so.
    if !is_certain && let Ok(Some(service)) = find_service(client, name).await {
        return Ok(service);
    }
    container.map(|(client, container)| Located::Container(client, container))
}

async fn has_container_named(client: &Client, name: &str) -> bool {
    let request = InspectContainerRequest { container: name.into(), size: false };
    client.node.clone().inspect_container(request).await.is_ok_and(|reply| reply.get_ref().name == name)
}

async fn find_service(client: &Client, name: &str) -> Result<Option<Located>> {
    let mut owner = services::owner_of(client.clone(), name).await?;
    let listed = client::services::list_named(&mut owner, &[name]).await?;
    let named = listed.into_iter().find(|service| service.spec.name == name);
    Ok(named.map(|service| Located::Service(owner, Box::new(service))))
}

/// Like [`container_or_service`], but chooses a running replica of a service: the first healthy one by slot.
pub async fn container_or_replica(client: &Client, name: &str) -> Result<(Client, String)> {
    let (owner, service) = match container_or_service(client, name).await? {
        Located::Container(client, container) => return Ok((client, container)),
        Located::Service(owner, service) => (owner, service),
    };

    let running = client::tasks::running(&owner, &service).await?;
    let Some(container) = running.iter().find_map(|task| task.status.container.as_ref()) else {
        return Err(Error::Precondition(format!("service {name} has no running task; see `orca why {name}`")));
    };
    find(client, &container.id.to_string()).await
}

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
