//! Relays a TCP connection over a `PortForward` call. Both ends run the same code.
//!
//! An end sends only [`WINDOW_CHUNKS`] chunks ahead of its peer's socket. The peer can therefore always read the call,
//! and a stalled connection does not block the others on the same HTTP/2 connection.

use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Semaphore, mpsc, watch};
use tonic::Status;

use crate::node::ForwardMessage;
use crate::node::forward_message::Part;

/// The maximum size of a chunk.
pub const CHUNK_BYTES: usize = 32 << 10;
/// The maximum number of unacknowledged chunks in each direction.
const WINDOW_CHUNKS: usize = 16;

/// The state of the direction from the peer to the socket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Open,
    Complete,
    Failed,
}

struct Relay<M> {
    outgoing: mpsc::Sender<M>,
    wrap: fn(ForwardMessage) -> M,
    window: Semaphore,
    delivery: watch::Sender<Delivery>,
}

/// Copies both directions until each has ended. The socket is reset if its data is incomplete.
///
/// # Errors
/// Returns `CANCELLED` if either socket was closed early, and otherwise the error of the call.
pub async fn relay<M>(
    mut socket: TcpStream,
    incoming: impl Stream<Item = Result<ForwardMessage, Status>> + Unpin,
    outgoing: mpsc::Sender<M>,
    wrap: fn(ForwardMessage) -> M,
) -> Result<(), Status> {
    // This fails only for a broken socket, which the first read reports.
    let _ = socket.set_nodelay(true);
    let relay =
        Relay { outgoing, wrap, window: Semaphore::new(WINDOW_CHUNKS), delivery: watch::Sender::new(Delivery::Open) };
    let (queue, queued) = mpsc::channel(WINDOW_CHUNKS);
    let (reader, writer) = socket.split();

    let result = tokio::select! {
        biased;
        result = relay.send_all(reader) => result,
        status = relay.receive(incoming, &queue) => Err(status),
        () = relay.deliver(queued, writer) => Err(closed()),
    };

    if *relay.delivery.borrow() != Delivery::Complete {
        let _ = rustix::net::sockopt::set_socket_linger(&socket, Some(Duration::ZERO));
    }
    result
}

fn closed() -> Status {
    Status::cancelled("the forwarded connection was closed")
}

impl<M> Relay<M> {
    async fn send(&self, part: Part) {
        // If the call has ended, the incoming stream has the reason.
        let _ = self.outgoing.send((self.wrap)(ForwardMessage { part: Some(part) })).await;
    }

    /// Sends what the socket receives, and then waits for the other direction to end.
    async fn send_all(&self, reader: ReadHalf<'_>) -> Result<(), Status> {
        let sent = self.send_chunks(reader).await;
        // Ending the call would discard the chunks in transit, such as a server's last response before a reset.
        drop(self.window.acquire_many(WINDOW_CHUNKS as u32).await);
        sent?;

        let mut delivery = self.delivery.subscribe();
        let is_complete = delivery.wait_for(|it| *it != Delivery::Open).await.is_ok_and(|it| *it == Delivery::Complete);
        if is_complete { Ok(()) } else { Err(closed()) }
    }

    async fn send_chunks(&self, mut reader: ReadHalf<'_>) -> Result<(), Status> {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let permit = self.window.acquire().await.map_err(|_| closed())?;
            let length = reader.read(&mut buffer).await.map_err(|_| closed())?;
            permit.forget();

            self.send(Part::Chunk(buffer[..length].to_vec())).await;
            if length == 0 {
                return Ok(());
            }
        }
    }

    /// Reads the call without ever waiting for the socket. Returns the reason why the call has ended.
    async fn receive(
        &self,
        mut incoming: impl Stream<Item = Result<ForwardMessage, Status>> + Unpin,
        queue: &mpsc::Sender<Vec<u8>>,
    ) -> Status {
        loop {
            let is_valid = match incoming.next().await.unwrap_or_else(|| Err(closed())).map(|message| message.part) {
                Ok(Some(Part::Chunk(chunk))) => chunk.len() <= CHUNK_BYTES && queue.try_send(chunk).is_ok(),
                Ok(Some(Part::Written(_))) => {
                    self.window.add_permits(1);
                    self.window.available_permits() <= WINDOW_CHUNKS
                }
                Ok(Some(Part::Start(_)) | None) => false,
                Err(status) => {
                    // The last acknowledgement may just have completed the connection.
                    tokio::task::yield_now().await;
                    return status;
                }
            };

            if !is_valid {
                return Status::invalid_argument("protocol error: unexpected message in a forwarded connection");
            }
        }
    }

    /// Writes the peer's chunks to the socket. Discards them after a failure, so that the peer does not wait.
    async fn deliver(&self, mut queued: mpsc::Receiver<Vec<u8>>, mut writer: WriteHalf<'_>) {
        let mut state = Delivery::Open;
        while let Some(chunk) = queued.recv().await {
            state = match state {
                Delivery::Open if chunk.is_empty() => {
                    writer.shutdown().await.map_or(Delivery::Failed, |()| Delivery::Complete)
                }
                Delivery::Open => writer.write_all(&chunk).await.map_or(Delivery::Failed, |()| Delivery::Open),
                ended => ended,
            };

            self.send(Part::Written(true)).await;
            self.delivery.send_replace(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    type Item = Result<ForwardMessage, Status>;
    type End = (TcpStream, JoinHandle<Result<(), Status>>);

    async fn end(incoming: mpsc::Receiver<Item>, outgoing: mpsc::Sender<Item>) -> End {
        let listener = TcpListener::bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let outer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (inner, _) = listener.accept().await.unwrap();
        (outer, tokio::spawn(relay(inner, ReceiverStream::new(incoming), outgoing, Ok)))
    }

    async fn connection() -> (End, End) {
        let (to_server, from_client) = mpsc::channel(1);
        let (to_client, from_server) = mpsc::channel(1);
        (end(from_server, to_server).await, end(from_client, to_client).await)
    }

    #[tokio::test]
    async fn large_response_follows_a_half_close() {
        let ((mut client, near), (mut server, far)) = connection().await;
        client.shutdown().await.unwrap();
        assert_eq!(server.read_to_end(&mut Vec::new()).await.unwrap(), 0);

        tokio::spawn(async move { server.write_all(&vec![7; 4 << 20]).await });
        assert_eq!(client.read_to_end(&mut Vec::new()).await.unwrap(), 4 << 20);
        near.await.unwrap().unwrap();
        far.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn endless_response_ends_with_its_client() {
        let ((client, _), (mut server, far)) = connection().await;
        drop(client);

        while server.write_all(&[0; 4096]).await.is_ok() {}
        far.await.unwrap().unwrap_err();
    }

    #[tokio::test]
    async fn peer_that_ignores_the_window_causes_a_reset() {
        let (flood, incoming) = mpsc::channel(1);
        let (outgoing, _unread) = mpsc::channel(1);
        let (mut socket, relay) = end(incoming, outgoing).await;

        while flood.send(Ok(ForwardMessage { part: Some(Part::Chunk(vec![0])) })).await.is_ok() {}
        assert_eq!(relay.await.unwrap().unwrap_err().code(), tonic::Code::InvalidArgument);
        socket.read_to_end(&mut Vec::new()).await.unwrap_err();
    }
}
