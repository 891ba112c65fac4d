//! The cluster port: classifies clients by their certificate and serves each class with its own HTTP/2 limits.
//!
//! A dedicated thread accepts connections and serves those of Raft, so that a busy daemon still receives heartbeats and
//! votes in time. It passes all other connections to the daemon's runtime.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use agent::images::PeerImageServer;
use agent::volumes::mover::VolumeMover;
use api::listener::{Caller, Client, Stage};
use api::tls::ServerConfig;
use model::NodeRole;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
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
fn classify(caller: &Caller) -> Stage {
    match caller.certificate.as_ref().and_then(api::identity::peer) {
        None => Stage::Anonymous,
        Some(peer) if peer.role == NodeRole::Manager => Stage::Trusted,
        Some(peer) => Stage::Worker(peer.node),
    }
}

/// Starts the thread that accepts connections and serves Raft. Returns all other clients, for [`serve`]. The thread
/// exits when the receiver is dropped.
pub fn accept(
    listener: TcpListener,
    configs: watch::Receiver<Arc<ServerConfig>>,
    router: Router,
) -> io::Result<mpsc::UnboundedReceiver<Client>> {
    let listener = listener.into_std()?;
    let (to_daemon, others) = mpsc::unbounded_channel();
    std::thread::Builder::new().name("cluster-port".into()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().thread_name("cluster-port").enable_all().build();
        let serving = serve_raft(listener, configs, router, to_daemon);
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(serving)) {
            tracing::error!(%error, "the cluster port server failed");
        }
    })?;
    Ok(others)
}

async fn serve_raft(
    listener: std::net::TcpListener,
    configs: watch::Receiver<Arc<ServerConfig>>,
    router: Router,
    to_daemon: mpsc::UnboundedSender<Client>,
) -> io::Result<()> {
    let clients = api::listener::accept("cluster port", vec![TcpListener::from_std(listener)?], configs, classify);
    let peers = ReceiverStream::new(clients).filter_map(|client| {
        if client.speaks_raft() && client.slot().stage() == Some(Stage::Trusted) {
            return Some(Ok::<_, Infallible>(client));
        }
        // Sending fails only if the port is closing.
        let _ = to_daemon.send(client);
        None
    });

    let layer = layer_fn(move |_: Routes| router.clone());
    let serving = server().layer(layer).add_routes(Routes::default()).serve_with_incoming(peers);
    tokio::select! {
        served = serving => served.map_err(io::Error::other),
        () = to_daemon.closed() => Ok(()),
    }
}

/// Serves `clients` until the future is dropped.
pub async fn serve(
    mut clients: mpsc::UnboundedReceiver<Client>,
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
    let (to_anonymous, anonymous) = channel();
    let (to_workers, workers) = channel();
    let (to_managers, managers) = channel();
    let sort = async move {
        while let Some(mut client) = clients.recv().await {
            // The accept loop already logs a lack of file descriptors.
            if client.move_to_current_runtime().is_err() {
                continue;
            }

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
        let caller = caller.clone();
        let images = images.clone();
        async move { images.handle(&caller, request).await }
    }));
}

#[cfg(test)]
mod tests {
    use api::identity::NodeKey;
    use api::swarm::RaftMessage;
    use api::swarm::raft_client::RaftClient;
    use api::tls::{ClientAuth, Identity};
    use manager::nodes::ca;
    use model::{ClusterId, NodeId};

    use super::*;

    #[tokio::test]
    async fn only_raft_connections_of_managers_bypass_the_daemons_runtime() {
        let cluster = ClusterId::from_random(1);
        let node = NodeId::from_random(1);
        let now = manager::raft::store::now();
        let root = ca::new_identity(cluster, now).unwrap();
        let key = NodeKey::generate().unwrap();
        let identity = |role| {
            let request = ca::Request { node, role, cluster, public_key: &key.public, validity: ca::EXPIRY_MIN };
            Identity {
                ca: root.trust_bundle(),
                cert: ca::issue(&root, request, now).unwrap().chain,
                key: key.pem.clone(),
            }
        };

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = Arc::new(identity(NodeRole::Manager).server(ClientAuth::Optional).unwrap());
        let router = Router::manager_only(watch::channel(None).1, watch::channel(false).1);
        let mut others = accept(listener, watch::channel(config).1, router).unwrap();
        for (role, expected) in [(NodeRole::Manager, "port"), (NodeRole::Worker, "daemon")] {
            let tls = watch::channel(Some(Arc::new(identity(role).client().unwrap()))).1;
            let mut raft = RaftClient::new(api::remote::raft_channel(address, tls));
            // Connecting can time out on a busy machine.
            let routed = async {
                while raft.vote(RaftMessage::default()).await.unwrap_err().message() != api::client::NOT_A_MANAGER {}
            };
            let served_by = tokio::select! {
                () = routed => "port",
                Some(_) = others.recv() => "daemon",
                () = tokio::time::sleep(std::time::Duration::from_secs(120)) => "timeout",
            };
            assert_eq!(served_by, expected, "{role}");
        }
    }
}
