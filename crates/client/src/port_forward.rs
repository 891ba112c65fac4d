//! Opens TCP connections to containers through the API.

use api::client::Connection;
use api::node::forward_message::Part;
use api::node::{ForwardMessage, ForwardStart};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

/// An established connection to a port of a container.
pub struct Forward {
    incoming: Streaming<ForwardMessage>,
    outgoing: mpsc::Sender<ForwardMessage>,
}

impl Forward {
    /// Connects to a container of the client's node. Port 0 only checks that the container runs and is accessible.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if nothing listens on the port.
    pub async fn open(client: &Connection, container: &str, port: u16) -> Result<Self, Status> {
        let (outgoing, mut queued) = mpsc::channel::<ForwardMessage>(api::tunnel::QUEUED_CHUNKS);
        let start = ForwardStart { container: container.into(), port: port.into() };
        // The channel is empty, so this cannot fail.
        let _ = outgoing.try_send(ForwardMessage { part: Some(Part::Start(start)) });

        let requests = futures::stream::poll_fn(move |cx| queued.poll_recv(cx));
        let incoming = client.node.clone().port_forward(requests).await?.into_inner();
        Ok(Self { incoming, outgoing })
    }

    /// Copies data between the container and `socket`, as [`api::port_forward::relay`] does.
    pub async fn relay(self, socket: TcpStream) -> Result<(), Status> {
        api::port_forward::relay(socket, self.incoming, self.outgoing, std::convert::identity).await
    }
}
