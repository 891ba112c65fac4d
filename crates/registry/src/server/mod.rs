//! The server side of the OCI distribution API.
//!
//! - [`route`]: request path parsing (pure)
//! - [`response`]: responses shared by all servers
//! - `uploads`: blob upload sessions
//! - [`peer`]: serves a node's images to other nodes
//! - [`local`]: serves a node's images to CLI commands, and accepts pushes from them
//! - [`hosted`]: a full registry

#![allow(clippy::result_large_err, reason = "error responses have the same size as successful ones")]

pub mod hosted;
pub mod local;
pub mod peer;
pub mod response;
pub mod route;
mod uploads;

pub use hosted::Registry;
pub use local::LocalServer;
pub use peer::PeerServer;
pub use response::HttpResponse;

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

/// Timeout for reading request headers. Also limits the idle time between two requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of a connection's read and write buffers, which also limits request headers.
const BUFFER_BYTES: usize = 64 << 10;

/// Serves HTTP/1 requests on one connection until it closes.
pub async fn serve_connection<I, F, A>(stream: I, respond: F)
where
    I: AsyncRead + AsyncWrite + Unpin,
    F: Fn(Request<Incoming>) -> A,
    A: Future<Output = HttpResponse>,
{
    let service = service_fn(|request| {
        let respond = respond(request);
        async move { Ok::<_, Infallible>(respond.await) }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(BUFFER_BYTES);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "registry client connection failed");
    }
}
