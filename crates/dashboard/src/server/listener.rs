//! Accepts connections, under the same admission control as the daemon's listeners.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::listener::{Admission, Handshakes, Stage};
use axum::body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use super::handler::Handler;
use super::origin::Tls;
use super::peer::Peer;
use crate::error::Error;

/// The preferred address. With a fixed port, bookmarks and the browser's settings survive a restart.
pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7380);
/// How long a connection may take to send the headers of its next request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum size of a request's headers, in bytes. They include the cookies of every application on the host.
const HEADERS_MAX: usize = 64 << 10;

/// A listening socket that is either on loopback or uses TLS.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    pub(super) tls: Option<Tls>,
}

impl Listener {
    /// Listens on `requested`. Without an address, uses [`DEFAULT_ADDRESS`], or a free port if that is in use.
    ///
    /// # Errors
    /// Returns [`Error::TlsRequired`] or [`Error::Listen`].
    pub async fn bind(requested: Option<SocketAddr>, tls: Option<Tls>) -> Result<Self, Error> {
        let address = requested.unwrap_or(DEFAULT_ADDRESS);
        if tls.is_none() && !address.ip().is_loopback() {
            return Err(Error::TlsRequired(address));
        }

        let bound = match TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse && requested.is_none() => {
                TcpListener::bind(SocketAddr::new(address.ip(), 0)).await
            }
            bound => bound,
        };

        let listener = bound.and_then(|socket| Ok(Self { address: socket.local_addr()?, socket, tls }));
        listener.map_err(|source| Error::Listen { address, source })
    }

    /// Returns the scheme, host and port for links.
    pub(super) fn origin(&self) -> String {
        match &self.tls {
            Some(tls) => format!("https://{}", tls.authority(self.address)),
            None => format!("http://{}", self.address),
        }
    }

    pub(super) async fn serve(self, handler: Arc<Handler>) -> Infallible {
        let handshakes = Arc::new(Handshakes::default());
        let config = self.tls.map(|tls| tls.config);
        let serving = Admission::new("dashboard").serve(self.socket, move |socket| {
            let handler = handler.clone();
            let handshakes = handshakes.clone();
            let config = config.clone();
            async move {
                let Ok(server) = socket.local_addr() else { return };
                let peer = Peer { slot: socket.slot().clone(), server };
                let Some(config) = config else { return serve_requests(socket, handler, peer).await };
                if let Some(stream) = handshakes.accept(socket, config).await {
                    serve_requests(stream, handler, peer).await;
                }
            }
        });
        serving.await
    }
}

async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: Arc<Handler>,
    peer: Peer,
) {
    peer.slot.enter(Stage::Public);
    let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let handler = handler.clone();
        let peer = peer.clone();
        async move { Ok::<_, Infallible>(handler.handle(request.map(Body::new), &peer).await) }
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADERS_MAX)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.with_upgrades().await {
        tracing::debug!(%error, "dashboard connection failed");
    }
}
