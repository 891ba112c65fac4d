//! TLS handshakes under admission control, and the identity of the client.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::admission::{Admission, Slot};
use super::fair_queue::FairQueue;
use super::socket::Socket;
use super::stage::Stage;
use super::throttle::Throttle;
use crate::tls::{ALPN_H2, ALPN_RAFT, ALPN_VOLUME};

/// The address and certificate of a TLS client.
#[derive(Debug, Clone)]
pub struct Caller {
    pub address: SocketAddr,
    /// The client certificate, verified in the handshake. `None` if the client presented none and none was required.
    pub certificate: Option<CertificateDer<'static>>,
}

/// Accepts TLS connections for the service `name` until the receiver is dropped.
///
/// Each handshake uses the latest `config`, so certificates can be renewed. `classify` chooses the stage that a client
/// enters after its handshake.
pub fn accept(
    name: &'static str,
    listeners: Vec<TcpListener>,
    config: watch::Receiver<Arc<ServerConfig>>,
    classify: fn(&Caller) -> Stage,
) -> mpsc::Receiver<Client> {
    let (sender, receiver) = mpsc::channel(16);
    let admission = Admission::new(name);
    let handshakes = Arc::new(Handshakes::default());
    for listener in listeners {
        let handshakes = handshakes.clone();
        let config = config.clone();
        let clients = sender.clone();
        let serving = admission.clone().serve(listener, move |socket| {
            let handshakes = handshakes.clone();
            let config = config.borrow().clone();
            let clients = clients.clone();
            async move {
                let Some(client) = handshakes.accept(socket, config).await else { return };
                client.slot().enter(classify(&client.connect_info()));
                // Sending fails only if the listener is shutting down.
                let _ = clients.send(client).await;
            }
        });

        let sender = sender.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = serving => {}
                () = sender.closed() => {}
            }
        });
    }
    receiver
}

/// Runs the TLS handshakes of one service.
pub struct Handshakes {
    /// Key exchange and signing run one at a time, so a flood of ClientHellos occupies one thread per queue.
    signing: FairQueue,
    /// A second queue for Raft, because an election needs new connections just when all workers reconnect.
    raft_signing: FairQueue,
    failures: Throttle,
}

impl Default for Handshakes {
    fn default() -> Self {
        Self { signing: FairQueue::new(1), raft_signing: FairQueue::new(1), failures: Throttle::default() }
    }
}

impl Handshakes {
    /// Completes a handshake and leaves the connection in [`Stage::Handshake`]. Returns `None` if it fails.
    pub async fn accept(&self, socket: Socket, config: Arc<ServerConfig>) -> Option<Client> {
        let slot = socket.slot().clone();
        let handshake = async {
            let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            slot.enter(Stage::Queued);
            let is_raft = hello.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == ALPN_RAFT));
            let queue = if is_raft { &self.raft_signing } else { &self.signing };
            let permit = queue.acquire(slot.peer().ip()).await;
            slot.enter(Stage::Handshake);

            // `into_stream` computes the server's first handshake messages, and awaiting its result sends them. Run it
            // on a blocking thread. On a runtime thread it would slow down the accept loop, and a flood would then wait
            // in the kernel's accept queue, which is not fair between sources.
            let rest = tokio::task::spawn_blocking(move || hello.into_stream(config)).await?;
            drop(permit);
            rest.await
        };

        match handshake.await {
            Ok(stream) => Some(Client { stream }),
            Err(error) => {
                if let Some(count) = self.failures.count(Instant::now()) {
                    tracing::info!(peer = %slot.peer(), %error, count, "TLS handshake failed");
                }
                None
            }
        }
    }
}

/// A connection that has completed its TLS handshake.
pub struct Client {
    stream: TlsStream<Socket>,
}

impl Client {
    /// Returns whether the client negotiated HTTP/2 through ALPN, as all gRPC clients do.
    pub fn speaks_grpc(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_H2) || self.speaks_raft()
    }

    /// Returns whether the client announced that it sends only Raft messages. Any client can claim this.
    pub fn speaks_raft(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_RAFT)
    }

    /// Makes the connection independent of the Tokio runtime that accepted it, by registering it with the current one.
    ///
    /// # Errors
    /// Fails if the process has no free file descriptor.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.stream.get_mut().0.move_to_current_runtime()
    }

    /// Returns the certificate chain that the client presented, starting with its own certificate.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        self.stream.get_ref().1.peer_certificates().unwrap_or_default()
    }

    /// Returns whether the client is a node that wants to copy volumes.
    pub fn copies_volumes(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_VOLUME)
    }

    /// Returns the connection's [`Slot`], which callers use to move it to another stage.
    pub fn slot(&self) -> &Slot {
        self.stream.get_ref().0.slot()
    }
}

impl AsFd for Client {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.get_ref().0.as_fd()
    }
}

impl Connected for Client {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        let chain = self.stream.get_ref().1.peer_certificates();
        let certificate = chain.and_then(<[_]>::first).map(|certificate| certificate.clone().into_owned());
        Caller { address: self.slot().peer(), certificate }
    }
}

impl AsyncRead for Client {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
