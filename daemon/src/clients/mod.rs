//! Serves API clients. A connection carries either gRPC or the Docker Engine API, and its first bytes tell which.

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
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::rest::RestCaller;
use self::stream::{ClientStream, Hangup};
use crate::caller::UserNameCache;
use crate::error::{Error, Result};
use crate::grpc::{Servers, server};
use crate::router::Router;

/// The directory in the data directory for the temporary files of requests.
const TEMP_DIR: &str = "api-tmp";
/// The pause after a failed accept(2), which usually means that the daemon is out of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Returns every route of the Engine API.
pub fn rest_routes() -> Routes {
    builder::frontend::routes(docker_api::routes::all())
}

/// The API server, which any number of listeners can share.
#[derive(Clone)]
pub struct ApiServer {
    router: Router,
    routes: Arc<Routes>,
    grpc: mpsc::Sender<io::Result<ClientStream>>,
    temp_dir: Arc<Path>,
}

impl ApiServer {
    /// Starts the gRPC server, and deletes the temporary files of the previous daemon.
    pub fn start(router: Router, data_dir: &Path, servers: &mut Servers) -> Result<Self> {
        let temp_dir = data_dir.join(TEMP_DIR);
        clear_dir(&temp_dir).map_err(|source| Error::File { action: "clear", path: temp_dir.clone(), source })?;
        let (grpc, incoming) = mpsc::channel(16);
        let incoming = ReceiverStream::new(incoming);
        servers.spawn(
            "serve its clients",
            server().serve_with_incoming_shutdown(router.clone(), incoming, servers.stopped()),
        );
        Ok(Self { router, routes: Arc::new(rest_routes()), grpc, temp_dir: temp_dir.into() })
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
            let _ = self.grpc.send(Ok(ClientStream::http2(Box::new(client), principal))).await;
        } else if let Ok(hangup) = Hangup::tcp(client.as_fd()) {
            self.serve_connection(principal, Box::new(client), hangup).await;
        }
    }

    async fn serve_connection(self, principal: Principal, stream: RawStream, hangup: Hangup) {
        let Ok(stream) = ClientStream::detect(stream, principal.clone()).await else { return };
        if stream.is_http2() {
            // Sending fails only during shutdown.
            let _ = self.grpc.send(Ok(stream)).await;
            return;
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
