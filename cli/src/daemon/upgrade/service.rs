//! The `orca.daemon.v1.Daemon` gRPC service.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::daemon::daemon_server::{Daemon, DaemonServer};
use api::daemon::{GetDaemonReply, GetDaemonRequest, GetStateReply, GetStateRequest, UpgradeReply, UpgradeRequest};
use manager::state::codec;
use model::Timestamp;
use tokio::sync::{Mutex, mpsc};
use tonic::{Request, Response, Status, Streaming};

use super::super::cluster::Cluster;
use super::{changeover, formats};

/// The maximum size of an uploaded binary in bytes.
const LONGEST: u64 = 1 << 30;

/// The implementation of the `Daemon` gRPC service. Clones share their state.
#[derive(Clone)]
pub struct DaemonApi(Arc<Parts>);

struct Parts {
    program: PathBuf,
    cluster: Arc<Cluster>,
    started_at: Timestamp,
    gone_back: String,
    /// Sends the path of the staged binary to the main loop, which then shuts the daemon down. Locked during an upload.
    give_way: Mutex<mpsc::Sender<PathBuf>>,
}

impl DaemonApi {
    /// Creates the service for a daemon whose binary is at `program`.
    pub fn new(program: PathBuf, cluster: Arc<Cluster>, give_way: mpsc::Sender<PathBuf>) -> Self {
        let gone_back = std::env::var(changeover::GONE_BACK).unwrap_or_default();
        if !gone_back.is_empty() {
            tracing::error!(reason = gone_back, "the upgrade was rolled back because the new binary failed to start");
        }
        let (started_at, give_way) = (crate::clock::now(), Mutex::new(give_way));
        Self(Arc::new(Parts { program, cluster, started_at, gone_back, give_way }))
    }

    /// Creates the tonic server for this service.
    pub fn server(&self) -> DaemonServer<Self> {
        DaemonServer::new(self.clone())
    }
}

#[tonic::async_trait]
impl Daemon for DaemonApi {
    async fn get_daemon(&self, _: Request<GetDaemonRequest>) -> Result<Response<GetDaemonReply>, Status> {
        Ok(Response::new(GetDaemonReply {
            release: env!("CARGO_PKG_VERSION").into(),
            pid: std::process::id(),
            started_at: self.0.started_at.0,
            gone_back: self.0.gone_back.clone(),
        }))
    }

    async fn get_state(&self, _: Request<GetStateRequest>) -> Result<Response<GetStateReply>, Status> {
        let manager = self.0.cluster.manager().await;
        let manager = manager.ok_or_else(|| Status::failed_precondition("this node has no running manager"))?;
        let state = manager.store().snapshot();
        let (version, level) = (state.version, manager.level());
        let digest = tokio::task::spawn_blocking(move || codec::digest(&state)).await;
        let digest = digest.map_err(|error| Status::internal(error.to_string()))?.to_vec();
        Ok(Response::new(GetStateReply { version, digest, level }))
    }

    async fn upgrade(&self, request: Request<Streaming<UpgradeRequest>>) -> Result<Response<UpgradeReply>, Status> {
        let give_way = self.0.give_way.try_lock();
        let give_way = give_way.map_err(|_| Status::failed_precondition("another upgrade is in progress"))?;
        let next = changeover::next_to(&self.0.program);
        let written = receive(&next, request.into_inner()).await;
        let level = self.0.cluster.manager().await.map_or(0, |manager| manager.level());
        let checked = match written {
            Ok(()) => formats::check(&next, level).await.map_err(|reason| {
                Status::failed_precondition(format!("cannot upgrade to this binary; nothing has changed: {reason}"))
            }),
            Err(status) => Err(status),
        };
        match checked {
            Ok(release) => {
                tracing::info!(release, "switching to the new binary; containers keep running");
                // An error means that the daemon is already shutting down.
                let _ = give_way.send(next).await;
                Ok(Response::new(UpgradeReply { release }))
            }
            Err(status) => {
                // Report the original error. If the removal fails, the next upgrade overwrites the file.
                let _ = fs::remove_file(&next);
                Err(status)
            }
        }
    }
}

/// Writes the uploaded binary next to the running one, so that it can later be renamed into place atomically.
async fn receive(path: &Path, mut chunks: Streaming<UpgradeRequest>) -> Result<(), Status> {
    let failed = |error: io::Error| {
        Status::failed_precondition(format!("cannot write {}: {error}; nothing has changed", path.display()))
    };
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o755).open(path).map_err(failed)?;
    let mut length = 0;
    while let Some(UpgradeRequest { chunk }) = chunks.message().await? {
        length += chunk.len() as u64;
        if length > LONGEST {
            return Err(Status::invalid_argument("the binary exceeds the maximum size of 1 GiB"));
        }
        file = tokio::task::spawn_blocking(move || file.write_all(&chunk).map(|()| file))
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(failed)?;
    }
    let synced = tokio::task::spawn_blocking(move || file.sync_all()).await;
    synced.map_err(|error| Status::internal(error.to_string()))?.map_err(failed)
}
