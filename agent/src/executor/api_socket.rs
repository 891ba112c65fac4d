//! The API sockets of containers.
//!
//! A bind mount of a socket stops working when its listener closes. So the shim, which lives as long as the container,
//! owns the listener, and each daemon fetches a copy.

use std::convert::Infallible;
use std::time::Duration;

use model::api_socket::{GROUP, SocketAccess, granted_access};
use model::shim::ApiSocket;
use model::user::UserDatabase;
use tokio::net::UnixListener;
use tokio::sync::oneshot;

use super::Executor;
use crate::record::ContainerRecord;
use crate::shim_client;

/// The delay before asking a shim for its socket again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The API socket of a running container, for the daemon to serve.
#[derive(Debug)]
pub struct ContainerSocket {
    /// The container's name, for the audit log.
    pub container: String,
    pub access: SocketAccess,
    pub listener: UnixListener,
    /// Completes when the container has exited.
    pub exited: oneshot::Receiver<Infallible>,
}

impl Executor {
    /// Returns the permissions of the socket that the shim must create, if the container mounts one. Blocks.
    pub(super) fn api_socket_config(&self, record: &ContainerRecord) -> Option<ApiSocket> {
        Some(match granted_access(&record.spec.mounts, &self.paths.host_socket())? {
            SocketAccess::Viewer => ApiSocket { gid: 0, mode: 0o666 },
            // The host's groups do not exist in the daemon's user namespace.
            SocketAccess::Admin if self.host.rootless.is_some() => ApiSocket { gid: 0, mode: 0o660 },
            // These are the permissions of the host's socket, so that `--group-add` works as it does with Docker.
            SocketAccess::Admin => {
                let group = std::fs::read_to_string("/etc/group").unwrap_or_default();
                let gid = UserDatabase { group, ..UserDatabase::default() }.resolve_group(GROUP).unwrap_or(0);
                ApiSocket { gid, mode: 0o660 }
            }
        })
    }

    /// Has the daemon serve the container's API socket until the future is dropped. Returns early if there is none.
    pub async fn serve_api_socket(&self, record: &ContainerRecord) {
        let Some(access) = granted_access(&record.spec.mounts, &self.paths.host_socket()) else { return };
        let Some(listener) = self.fetch_api_socket(record).await else {
            tracing::warn!(container = %record.id.short(), "the container has no API socket until it is restarted");
            return;
        };
        let (mut running, exited) = oneshot::channel();
        let socket = ContainerSocket { container: record.name.clone(), access, listener, exited };
        if self.api_sockets.send(socket).await.is_ok() {
            running.closed().await;
        }
    }

    async fn fetch_api_socket(&self, record: &ContainerRecord) -> Option<UnixListener> {
        loop {
            match shim_client::api_socket(&self.paths.bundle(record.id)).await {
                Ok(listener) => return listener,
                Err(error) => tracing::debug!(container = %record.id.short(), %error, "failed to fetch the API socket"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
