//! Reverse tunnels. When a manager asks for a connection, this node dials the manager and serves the remotely
//! accessible part of the node API over it.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use api::client::{FRAME_MAX, dispatcher_client};
use api::dispatcher::{DialRequest, TunnelData};
use api::tunnel::{self, QUEUED_CHUNKS, WINDOW};
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;
use tower_service::Service;

use super::backoff::CONNECT_TIMEOUT;
use crate::managers::ManagerEndpoints;
use crate::{Error, Result};

/// The maximum number of concurrent tunnels. Managers request fewer than this.
const MAX_TUNNELS: usize = 256;

/// Opens reverse tunnels to managers. Dropping it closes all of them.
pub struct ReverseTunnel {
    services: watch::Receiver<Option<Routes>>,
    open: Mutex<JoinSet<()>>,
}

impl ReverseTunnel {
    /// Creates a tunnel opener that serves `services` once they are available.
    pub fn new(services: watch::Receiver<Option<Routes>>) -> Self {
        Self { services, open: Mutex::default() }
    }

    /// Opens the tunnel that a manager requested with `call`. `failures` selects the manager to dial, and must be the
    /// value with which the current session connected.
    pub fn open(&self, managers: ManagerEndpoints, failures: usize, call: DialRequest) {
        let mut open = self.open.lock();
        while open.try_join_next().is_some() {}
        if open.len() >= MAX_TUNNELS {
            tracing::warn!("cannot open a reverse tunnel to a manager: the limit of {MAX_TUNNELS} is reached");
            return;
        }

        let services = self.services.clone();
        open.spawn(async move {
            if let Err(error) = serve_tunnel(services, &managers, failures, call.ticket).await {
                tracing::info!(%error, "failed to serve a reverse tunnel for a manager");
            }
        });
    }
}

async fn serve_tunnel(
    mut services: watch::Receiver<Option<Routes>>,
    managers: &ManagerEndpoints,
    failures: usize,
    ticket: Vec<u8>,
) -> Result<()> {
    let session_error = |reason: &str| Error::Session(reason.to_owned());
    let known = services.wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
    let services = known.ok_or_else(|| session_error("the agent is shutting down"))?;

    // Use a dedicated connection, so that a slow reader cannot block assignments and heartbeats.
    let mut client = dispatcher_client(managers.connect(failures, CONNECT_TIMEOUT).await?);
    let (outgoing, chunks) = mpsc::channel(QUEUED_CHUNKS);

    // This cannot fail, because the channel is new and empty.
    let _ = outgoing.try_send(TunnelData { data: ticket });
    let incoming =
        client.tunnel(ReceiverStream::new(chunks)).await.map_err(|status| session_error(status.message()))?;
    let (stream, pump) = tunnel::tunnel(incoming.into_inner(), outgoing, |chunk| chunk);
    let server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .max_frame_size(FRAME_MAX)
        .layer(tower_layer(services))
        .add_routes(Routes::default())
        .serve_with_incoming(tokio_stream::once(Ok::<_, std::io::Error>(stream)));

    server.await.map_err(|error| session_error(&error.to_string()))?;
    pump.await;
    Ok(())
}

fn tower_layer(services: Routes) -> impl tower::Layer<Routes, Service = RemoteApi> + Clone {
    tower::layer::layer_fn(move |_: Routes| RemoteApi { services: services.clone() })
}

/// Wraps the node's services and rejects calls that are not allowed from other nodes.
#[derive(Clone)]
struct RemoteApi {
    services: Routes,
}

impl Service<Request<Body>> for RemoteApi {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if !tunnel::is_served(path) {
            let status = Status::permission_denied(format!("this node does not serve {path} to other nodes"));
            return Box::pin(async move { Ok(status.into_http()) });
        }
        tracing::debug!(path, "serving a request from a manager");

        api::scope::accept_header(&mut request, true);
        let mut services = self.services.clone();
        Box::pin(async move { services.call(request).await })
    }
}
