//! The cluster port: classifies clients by their certificate and serves each class with its own HTTP/2 limits (ADR 48).

use std::convert::Infallible;
use std::sync::Arc;

use agent::images::PeerImageServer;
use agent::volume_mover::VolumeMover;
use api::listener::{Caller, Client, Stage};
use model::NodeRole;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tower::layer::layer_fn;

use crate::grpc::server;
use crate::router::Router;

/// The maximum number of concurrent requests on a connection without a certificate. A join needs only one.
const ANONYMOUS_STREAMS: u32 = 2;
/// The maximum number of concurrent requests on a worker's connection. The manager's middleware also limits them across
/// connections.
const WORKER_STREAMS: u32 = 128;
/// The HTTP/2 flow-control window for a worker's connection: the number of bytes that the worker may send before the
/// manager reads them.
const WORKER_WINDOW: u32 = 2 * api::tunnel::WINDOW;

/// Returns the admission stage of a client after its TLS handshake. A certificate without a node ID is treated as
/// anonymous.
pub fn classify(caller: &Caller) -> Stage {
    match caller.certificate.as_ref().and_then(api::identity::peer) {
        None => Stage::Anonymous,
        Some(peer) if peer.role == NodeRole::Manager => Stage::Trusted,
        Some(peer) => Stage::Worker(peer.node),
    }
}

/// Serves `clients` until the future is dropped.
pub async fn serve(
    mut clients: mpsc::Receiver<Client>,
    router: Router,
    images: Arc<PeerImageServer>,
    volumes: Arc<VolumeMover>,
) {
    // Unbounded channels are safe here, because each queued connection still counts against the connection limit of its
    // admission stage.
    let channel = || {
        let (sender, receiver) = mpsc::unbounded_channel::<Client>();
        (sender, UnboundedReceiverStream::new(receiver).map(Ok::<_, Infallible>))
    };
    let ((to_anonymous, anonymous), (to_workers, workers), (to_managers, managers)) = (channel(), channel(), channel());
    let sort = async move {
        while let Some(client) = clients.recv().await {
            // Sending fails only if a server has exited, which also completes this future.
            match client.slot().stage() {
                None => {}
                Some(_) if client.copies_volumes() => drop(tokio::spawn(volumes.clone().serve(client))),
                Some(_) if !client.speaks_grpc() => serve_images(client, images.clone()),
                Some(Stage::Trusted) => drop(to_managers.send(client)),
                Some(Stage::Worker(_)) => drop(to_workers.send(client)),
                Some(_) => drop(to_anonymous.send(client)),
            }
        }
        Ok(())
    };
    let layer = layer_fn(move |_: Routes| router.clone());
    let anonymous = Server::builder()
        .max_concurrent_streams(ANONYMOUS_STREAMS)
        .layer(layer.clone())
        .add_routes(Routes::default())
        .serve_with_incoming(anonymous);
    let workers = server()
        .max_concurrent_streams(WORKER_STREAMS)
        .initial_stream_window_size(WORKER_WINDOW)
        .initial_connection_window_size(WORKER_WINDOW)
        .layer(layer.clone())
        .add_routes(Routes::default())
        .serve_with_incoming(workers);
    // No stream limit: a follower forwards the sessions of all its workers over one connection.
    let managers = server().layer(layer).add_routes(Routes::default()).serve_with_incoming(managers);
    if let Err(error) = tokio::try_join!(sort, anonymous, workers, managers) {
        tracing::error!(%error, "the cluster port server failed");
    }
}

/// Serves the OCI distribution API on this connection. Other nodes use the API to pull images over HTTP/1.1.
fn serve_images(client: Client, images: Arc<PeerImageServer>) {
    let caller = client.connect_info();
    tokio::spawn(registry::server::serve_connection(client, move |request| {
        let (caller, images) = (caller.clone(), images.clone());
        async move { images.handle(&caller, request).await }
    }));
}
