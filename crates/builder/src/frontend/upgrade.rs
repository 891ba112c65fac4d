//! `POST /grpc` and `POST /session`, which switch a connection to HTTP/2.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use docker_api::http::{ApiError, Engine, Hijack, RawStream, Result};
use futures::stream::{self, BoxStream, StreamExt};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Status, Streaming};

use super::proto::SessionData;
use super::proto::control_server::ControlServer;
use super::proto::gateway::llb_bridge_server::LlbBridgeServer;
use super::session::Link;
use super::state::{Frontend, State};
use super::table::Registration;

/// The size of each buffer between a client's connection and tonic, in bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// The maximum number of concurrent calls on a connection. Each target of a bake makes three.
const STREAMS_MAX: u32 = 4096;
/// The same for a deployer.
const DEPLOYER_STREAMS_MAX: u32 = 256;
/// The maximum size of a request in bytes, which is gRPC's default.
const MESSAGE_MAX: usize = 4 << 20;
/// The same for a deployer.
const DEPLOYER_MESSAGE_MAX: usize = 128 << 10;
/// The interval between HTTP/2 pings, and the time to answer one.
const PING_INTERVAL: Duration = Duration::from_secs(120);

/// Serves BuildKit's services on the connection.
pub async fn grpc(engine: Engine, Extension(state): Extension<Arc<State>>, hijack: Hijack) -> Result<Response> {
    require_h2c(&hijack)?;
    let frontend = Frontend { engine, state };
    let (inner, outer) = tokio::io::duplex(BUFFER_BYTES);
    let message_max = if frontend.is_confined() { DEPLOYER_MESSAGE_MAX } else { MESSAGE_MAX };
    let server = Server::builder()
        .max_concurrent_streams(if frontend.is_confined() { DEPLOYER_STREAMS_MAX } else { STREAMS_MAX })
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_INTERVAL))
        .add_service(ControlServer::new(frontend.clone()).max_decoding_message_size(message_max))
        .add_service(LlbBridgeServer::new(frontend).max_decoding_message_size(message_max));

    // This returns once it has started a task for the connection.
    server.serve_with_incoming(tokio_stream::once(io::Result::Ok(inner))).await.map_err(ApiError::internal)?;
    Ok(relay(outer, ()))
}

/// Registers a session, on which the daemon is the gRPC client.
pub async fn session(
    engine: Engine,
    Extension(state): Extension<Arc<State>>,
    hijack: Hijack,
    headers: HeaderMap,
) -> Result<Response> {
    require_h2c(&hijack)?;
    let (pipe, registration) = open_session(&Frontend { engine, state }, &headers).await?;
    Ok(relay(pipe, registration))
}

/// Registers a session that is tunnelled through `Control.Session`, as bake does for shared directories. The session
/// lasts as long as the returned stream.
pub async fn tunnel_session(
    frontend: &Frontend,
    request: Request<Streaming<SessionData>>,
) -> Result<BoxStream<'static, Result<SessionData, Status>>, Status> {
    let (metadata, _, mut incoming) = request.into_parts();
    let (pipe, registration) = open_session(frontend, &metadata.into_headers()).await?;
    let (from_pipe, mut to_pipe) = tokio::io::split(pipe);
    let receive = async move {
        let _registration = registration;
        while let Ok(Some(message)) = incoming.message().await {
            if to_pipe.write_all(&message.data).await.is_err() {
                break;
            }
        }
    };

    let outgoing = stream::unfold(from_pipe, |mut pipe| async move {
        let mut data = Vec::with_capacity(BUFFER_BYTES);
        let count = pipe.read_buf(&mut data).await.ok()?;
        (count > 0).then_some((Ok(SessionData { data }), pipe))
    });
    Ok(outgoing.take_until(receive).boxed())
}

/// Registers the session that `headers` name. Returns the pipe to connect to the client.
async fn open_session(frontend: &Frontend, headers: &HeaderMap) -> Result<(DuplexStream, Registration<Link>), Status> {
    let id = headers.get("x-docker-expose-session-uuid").and_then(|id| id.to_str().ok()).unwrap_or_default();
    let (inner, outer) = tokio::io::duplex(BUFFER_BYTES);
    let mut inner = Some(TokioIo::new(inner));
    let connect =
        move |_: Uri| std::future::ready(inner.take().ok_or_else(|| io::Error::other("the session has ended")));
    let endpoint = Endpoint::from_static("http://session")
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true);
    let channel = endpoint.connect_with_connector(tower::service_fn(connect)).await;
    let channel = channel.map_err(|error| Status::internal(format!("cannot open session {id}: {error}")))?;

    let caller = frontend.engine.caller();
    let key = headers.get("x-docker-expose-session-sharedkey").filter(|key| !key.is_empty());
    let shared_key = key.map(|key| format!("{}: {}", caller.name, String::from_utf8_lossy(key.as_bytes())));
    Ok((outer, frontend.state.sessions.register(caller, id, Link { channel, shared_key })?))
}

fn require_h2c(hijack: &Hijack) -> Result<()> {
    match hijack.protocol.as_deref() {
        Some("h2c") => Ok(()),
        Some(other) => Err(ApiError::bad_request(format!("protocol {other} not supported: use Upgrade: h2c"))),
        None => Err(ApiError::bad_request("no upgrade proto in request: use Upgrade: h2c")),
    }
}

/// Switches protocols, relays between the client and `pipe` until either closes, and then drops `guard`.
///
/// tonic runs connections in separate tasks. Given only a pipe, they cannot outlive the client's connection.
fn relay(pipe: DuplexStream, guard: impl Send + 'static) -> Response {
    let head = (StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "Upgrade"), (UPGRADE, "h2c")]);
    Hijack::respond(head, |client: RawStream| async move {
        let (from_client, mut to_client) = tokio::io::split(client);
        let (mut from_pipe, mut to_pipe) = tokio::io::split(pipe);
        let mut from_client = BufReader::with_capacity(BUFFER_BYTES, from_client);
        tokio::select! {
            _ = tokio::io::copy_buf(&mut from_client, &mut to_pipe) => {}
            // Unlike `copy_buf`, `copy` flushes when it has nothing to read, which TLS needs.
            _ = tokio::io::copy(&mut from_pipe, &mut to_client) => {}
        }
        drop(guard);
    })
}
