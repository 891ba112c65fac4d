//! The `PortForward` RPC, which connects a client to a TCP port inside a container's network namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::node::ForwardMessage;
use api::node::forward_message::Part;
use api::tunnel::QUEUED_CHUNKS;
use model::NetworkMode;
use net::netlink::netns;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{NodeService, ResponseStream};
use crate::offload::blocking;
use crate::record::ContainerView;

/// The maximum number of forwarded connections on a node, for admins and for deployers each.
const CONNECTIONS_MAX: usize = 256;
/// How long a server may take to accept a connection on one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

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

/// Connects to the first of the container's addresses that accepts, starting with loopback.
async fn connect(container: &ContainerView, namespace: PathBuf, port: u16) -> Result<TcpStream, Status> {
    let mut addresses = vec![IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    for attachment in &container.status.attachments {
        addresses.extend(attachment.addresses.iter().copied());
    }

    let mut first_error = None;
    for address in addresses {
        let namespace = namespace.clone();
        let open = move || Ok(if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() });
        let socket = blocking("opening a socket", move || Ok(netns::within(&namespace, open)?)).await?;

        match dial(socket, SocketAddr::new(address, port)).await {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error.to_string())),
        }
    }

    Err(Status::invalid_argument(format!(
        "cannot connect to port {port} of {}: {}; check that its program listens on that port",
        container.name,
        first_error.unwrap_or_default()
    )))
}

async fn dial(socket: io::Result<TcpSocket>, address: SocketAddr) -> io::Result<TcpStream> {
    tokio::time::timeout(CONNECT_TIMEOUT, socket?.connect(address)).await?
}
