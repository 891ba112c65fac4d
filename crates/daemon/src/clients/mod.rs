//! Serves API clients. A connection carries either gRPC or the Docker Engine API, and its first bytes show which.

mod containers;
mod rest;
mod stream;

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use docker_api::http::{Link, RawStream, Routes};
use model::access::{Principal, Role};
use registry::Registries;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use self::rest::RestCaller;
use self::stream::{ClientStream, Hangup};
use crate::caller::UserNameCache;
use crate::error::{Error, Result};
use crate::grpc::{Servers, server};
use crate::quota::Quota;
use crate::router::Router;

/// The directory in the data directory for the temporary files of requests.
const TEMP_DIR: &str = "api-tmp";
/// The pause after a failed accept(2), which usually means that the daemon is out of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The maximum number of concurrent calls on the gRPC connection of a viewer or deployer.
const LIMITED_STREAMS: u32 = 512;
/// The HTTP/2 flow-control window of such a connection, in bytes.
const LIMITED_WINDOW: u32 = 1 << 20;

/// Returns every route of the Engine API. `registries` is the node's registry client.
pub fn rest_routes(registries: Registries) -> Routes {
    builder::frontend::routes(docker_api::routes::all(), registries)
}

/// The API server, which any number of listeners can share.
#[derive(Clone)]
pub struct ApiServer {
    router: Router,
    routes: Arc<Routes>,
    admin_grpc: mpsc::Sender<io::Result<ClientStream>>,
    limited_grpc: mpsc::Sender<io::Result<ClientStream>>,
    quota: Quota,
    temp_dir: Arc<Path>,
}

impl ApiServer {
    /// Starts the gRPC servers, and deletes the temporary files of the previous daemon.
    pub fn start(router: Router, registries: Registries, data_dir: &Path, servers: &mut Servers) -> Result<Self> {
        let temp_dir = data_dir.join(TEMP_DIR);
        clear_dir(&temp_dir).map_err(|source| Error::File { action: "clear", path: temp_dir.clone(), source })?;
        let mut start_grpc = |server: Server| {
            let (connections, incoming) = mpsc::channel(16);
            let serving =
                server.serve_with_incoming_shutdown(router.clone(), ReceiverStream::new(incoming), servers.stopped());
            servers.spawn("serve its clients", serving);
            connections
        };

        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Ok(Self {
            admin_grpc: start_grpc(server()),
            limited_grpc: start_grpc(
                server().max_concurrent_streams(LIMITED_STREAMS).initial_connection_window_size(LIMITED_WINDOW),
            ),
            quota: Quota::new(descriptors.unwrap_or(u64::MAX)),
            router,
            routes: Arc::new(rest_routes(registries)),
            temp_dir: temp_dir.into(),
        })
    }

    /// Serves the daemon's main socket, whose clients are admins.
    pub async fn serve_local(self, listener: UnixListener) {
        let names = UserNameCache::default();
        self.serve_unix(listener, move |stream| Principal::new(names.peer_name(stream), Role::Admin)).await;
    }

    /// Serves a Unix socket. `identify` authenticates each connection.
    pub async fn serve_unix(self, listener: UnixListener, identify: impl Fn(&UnixStream) -> Principal) {
        loop {
            match listener.accept().await.and_then(|(stream, _)| Ok((Hangup::unix(stream.as_fd())?, stream))) {
                Ok((hangup, stream)) => {
                    api::client::grow_socket_buffers(&stream);
                    tokio::spawn(self.clone().serve_connection(identify(&stream), Box::new(stream), hangup));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept an API client");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Serves a TLS client that has been authenticated.
    pub async fn serve_tls(self, client: api::listener::Client, principal: Principal) {
        // Do not wait for the first bytes of a gRPC client, because the CLI waits for those of the server.
        if client.speaks_grpc() {
            let Some(admitted) = self.quota.admit(principal) else { return };
            self.serve_grpc(ClientStream::http2(Box::new(client), admitted)).await;
        } else if let Ok(hangup) = Hangup::tcp(client.as_fd()) {
            self.serve_connection(principal, Box::new(client), hangup).await;
        }
    }

    async fn serve_grpc(&self, stream: ClientStream) {
        let Some(stream) = stream.for_grpc() else { return };
        let server = if stream.connect_info().role == Role::Admin { &self.admin_grpc } else { &self.limited_grpc };
        // Sending fails only during shutdown.
        let _ = server.send(Ok(stream)).await;
    }

    async fn serve_connection(self, principal: Principal, stream: RawStream, hangup: Hangup) {
        let Some(admitted) = self.quota.admit(principal.clone()) else { return };
        let Ok(stream) = ClientStream::detect(stream, admitted).await else { return };
        if stream.is_http2() {
            return self.serve_grpc(stream).await;
        }

        let caller = RestCaller { principal: Arc::new(principal), router: self.router, temp_dir: self.temp_dir };
        let link = Link {
            stream: Box::new(stream),
            allows_half_close: hangup.is_prompt,
            drained: Box::pin(hangup.drained()),
            closed: Box::pin(hangup.wait()),
        };
        docker_api::http::serve(self.routes, Arc::new(caller), link).await;
    }
}

/// Creates or empties a directory. Keeps an existing directory, because a full disk might have no room for a new one.
fn clear_dir(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path))?;
    }
    Ok(())
}
