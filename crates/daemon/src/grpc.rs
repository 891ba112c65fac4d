//! The daemon's gRPC servers.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::transport::Server;

use crate::error::{Error, failed};

/// How long shutdown waits for requests in progress to finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a server builder with Orca's HTTP/2 settings.
pub fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(api::client::STREAM_WINDOW)
        .initial_connection_window_size(api::client::CONNECTION_WINDOW)
        .max_frame_size(api::client::FRAME_MAX)
        // Detect clients whose machine is down, and cancel their pending requests.
        .http2_keepalive_interval(Some(Duration::from_secs(60)))
}

/// The daemon's gRPC server tasks. If any of them exits before shutdown, the daemon fails.
#[derive(Default)]
pub struct Servers {
    /// Each task yields the error to report if it exits before shutdown.
    tasks: JoinSet<Error>,
    /// Never sends a value. Dropping it is the stop signal.
    stop: watch::Sender<()>,
}

impl Servers {
    /// Returns a future that completes when [`shutdown`](Self::shutdown) is called.
    pub fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stopped = self.stop.subscribe();
        async move { while stopped.changed().await.is_ok() {} }
    }

    /// Runs `server` in a new task. `action` completes the message "the daemon cannot …" if the server exits.
    pub fn spawn(
        &mut self,
        action: &'static str,
        server: impl Future<Output = Result<(), tonic::transport::Error>> + Send + 'static,
    ) {
        self.tasks.spawn(async move {
            match server.await {
                Ok(()) => failed(action)("the server exited"),
                Err(error) => failed(action)(error),
            }
        });
    }

    /// Runs an accept loop in a new task until shutdown.
    pub fn spawn_listener(&mut self, accept: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.stopped();
        self.spawn("accept clients", async move {
            tokio::select! {
                () = accept => Ok(()),
                () = stopped => Ok(()),
            }
        });
    }

    /// Waits until any server exits or panics, and returns the reason. Cancel safe.
    pub async fn failure(&mut self) -> Error {
        match self.tasks.join_next().await {
            Some(exited) => exited.unwrap_or_else(failed("serve its clients")),
            None => std::future::pending().await,
        }
    }

    /// Stops accepting connections, and waits up to [`DRAIN_TIMEOUT`] for requests in progress.
    pub async fn shutdown(self) {
        let Self { mut tasks, stop } = self;
        drop(stop);
        let drained = async { while tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};
    use tokio::net::UnixStream;
    use tonic::service::Routes;

    use super::*;

    #[tokio::test]
    async fn exit_of_any_server_is_a_failure() {
        let mut servers = Servers::default();
        servers.spawn("serve its clients", servers.stopped().map(Ok));
        tokio::task::yield_now().await;
        assert!(servers.failure().now_or_never().is_none());

        let closed_listener = stream::empty::<std::io::Result<UnixStream>>();
        servers.spawn("serve its agent", server().add_routes(Routes::default()).serve_with_incoming(closed_listener));
        assert_eq!(servers.failure().await.to_string(), "the daemon cannot serve its agent: the server exited");
        servers.shutdown().await;
    }
}
