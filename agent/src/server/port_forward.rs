//! The `PortForward` RPC, which connects a client to a TCP port inside a container's network namespace.

use std::path::PathBuf;
use std::sync::Arc;

use api::node::ForwardMessage;
use api::node::forward_message::Part;
use api::tunnel::QUEUED_CHUNKS;
use model::NetworkMode;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{NodeService, ResponseStream};
use crate::record::ContainerView;

/// The maximum number of forwarded connections on a node, for admins and for deployers each.
const CONNECTIONS_MAX: usize = 256;

/// Counts the forwarded connections. Deployers cannot use up those of admins.
pub struct Slots {
    admins: Arc<Semaphore>,
    deployers: Arc<Semaphore>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { admins: Arc::new(Semaphore::new(CONNECTIONS_MAX)), deployers: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }
}

pub async fn port_forward(
    service: &NodeService,
    mut incoming: Streaming<ForwardMessage>,
) -> Result<ResponseStream<ForwardMessage>, Status> {
    let Some(Part::Start(start)) = incoming.message().await?.and_then(|message| message.part) else {
        return Err(Status::invalid_argument("protocol error: the first message must be a start message"));
    };
    let port =
        u16::try_from(start.port).map_err(|_| Status::invalid_argument(format!("{} is not a port", start.port)))?;

    let container = service.containers().get(service.resolve(&start.container)?)?;
    check_access(service, &container)?;
    let namespace = service.containers().network_namespace(container.id)?;

    let (outgoing, messages) = mpsc::channel(QUEUED_CHUNKS);
    if port == 0 {
        return Ok(ReceiverStream::new(messages));
    }

    let slots = if service.deployer.is_some() { &service.forwards.deployers } else { &service.forwards.admins };
    let slot = slots.clone().try_acquire_owned().map_err(|_| {
        Status::resource_exhausted(format!("the node already forwards {CONNECTIONS_MAX} connections; close some"))
    })?;

    let socket = connect(&container, namespace, port).await?;
    tokio::spawn(async move {
        let _slot = slot;
        if let Err(status) = api::port_forward::relay(socket, incoming, outgoing.clone(), Ok).await {
            // The client may have disconnected.
            let _ = outgoing.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(messages))
}

/// A service stays confined when an admin updates it, so its tasks may have settings that a deployer cannot use.
fn check_access(service: &NodeService, container: &ContainerView) -> Result<(), Status> {
    let has_own_network = matches!(container.network, NetworkMode::None | NetworkMode::Networks(_));
    if service.deployer.is_some() && (!has_own_network || container.spec.privileged) {
        return Err(Status::permission_denied(format!(
            "permission denied: {} is privileged, or uses the network of its host or another container; ask an admin",
            container.name
        )));
    }
    service.check_confined(container)
}

async fn connect(container: &ContainerView, namespace: PathBuf, port: u16) -> Result<TcpStream, Status> {
    let attachments = container.status.attachments.iter();
    let addresses = Vec::from_iter(attachments.flat_map(|attachment| attachment.addresses.iter().copied()));

    crate::dial::connect(Some(namespace), &addresses, port).await?.map_err(|error| {
        Status::invalid_argument(format!(
            "cannot connect to port {port} of {}: {error}; check that its program listens on that port",
            container.name,
        ))
    })
}
