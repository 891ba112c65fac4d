//! Hands out URLs, and switches the connections to them to SPDY or WebSocket.
//!
//! Every process on the host can reach the port, so a URL is a secret that works once.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::header::{CONNECTION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use client::websocket::Handshake;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tonic::Status;

use super::operation::{Operation, Transport};
use crate::status::Result;

/// How long a URL is valid.
const URL_LIFETIME: Duration = Duration::from_secs(60);
/// The most URLs that are valid at one time.
const URLS_MAX: usize = 1000;
/// The most connections that have not presented a URL yet. They must not use up the daemon's descriptors.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

const SPDY: &str = "SPDY/3.1";
const SPDY_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");

/// The streaming server.
pub struct Server {
    address: SocketAddr,
    /// The operations that wait for their client, by path.
    offered: Mutex<HashMap<String, (Operation, Instant)>>,
}

impl Server {
    /// Listens on a free port of loopback, and returns the server with its accept loop.
    pub async fn bind() -> std::io::Result<(Arc<Self>, impl Future<Output = ()>)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let server = Arc::new(Self { address: listener.local_addr()?, offered: Mutex::default() });
        Ok((server.clone(), server.accept(listener)))
    }

    /// Returns a new URL for `operation`.
    pub fn offer(&self, operation: Operation) -> Result<String> {
        let path = format!("/{:032x}", agent::random::bits128()?);
        let mut offered = self.offered.lock();
        offered.retain(|_, (_, since)| since.elapsed() < URL_LIFETIME);
        if offered.len() >= URLS_MAX {
            return Err(Status::resource_exhausted(format!(
                "{URLS_MAX} streams wait for their clients; try again later"
            )));
        }

        offered.insert(path.clone(), (operation, Instant::now()));
        Ok(format!("http://{}{path}", self.address))
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        while let Ok(slot) = handshakes.clone().acquire_owned().await {
            let Ok((socket, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };

            let server = self.clone();
            tokio::spawn(async move {
                let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, server.handshake(socket)).await;
                drop(slot);
            });
        }
    }

    async fn handshake(self: Arc<Self>, socket: TcpStream) {
        let _ = socket.set_nodelay(true);
        let service = service_fn(move |request| std::future::ready(Ok::<_, Infallible>(self.respond(request))));
        let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(socket), service);

        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%error, "the handshake of a kubelet's stream failed");
        }
    }

    fn respond(&self, request: Request<Incoming>) -> Response {
        let offered = self.offered.lock().remove(request.uri().path());
        let Some((operation, _)) = offered.filter(|(_, since)| since.elapsed() < URL_LIFETIME) else {
            return (StatusCode::NOT_FOUND, "this URL has been used or has expired; request a new one").into_response();
        };

        let (transport, header, mut response) = match Handshake::parse(request.headers()) {
            Some(handshake) => (Transport::WebSocket, SEC_WEBSOCKET_PROTOCOL, handshake.into_response()),
            None if values(request.headers(), &UPGRADE).any(|name| name.eq_ignore_ascii_case(SPDY)) => {
                let headers = [(UPGRADE, SPDY), (CONNECTION, "Upgrade")];
                (Transport::Spdy, SPDY_PROTOCOL, (StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
            }
            None => return (StatusCode::BAD_REQUEST, "expected an upgrade to SPDY/3.1 or WebSocket").into_response(),
        };

        let known = operation.protocols(transport);
        let chosen = values(request.headers(), &header).find_map(|name| known.iter().find(|known| **known == name));
        let Some(protocol) = chosen else {
            return (StatusCode::FORBIDDEN, format!("the client must offer {}", known.join(" or "))).into_response();
        };
        response.headers_mut().insert(header, HeaderValue::from_static(protocol));

        tokio::spawn(async move {
            if let Ok(connection) = hyper::upgrade::on(request).await {
                operation.serve(transport, TokioIo::new(connection)).await;
            }
        });
        response
    }
}

/// Returns the elements of a header that may be repeated or be a list.
fn values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
