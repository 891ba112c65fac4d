//! The `orca.daemon.v1.Daemon` gRPC service.

use std::fs;
use std::io::{self, BufRead, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::daemon::daemon_server::{Daemon, DaemonServer};
use api::daemon::{
    Caller, GetDaemonRequest, GetDaemonResponse, GetStateRequest, GetStateResponse, GetUpgradeStatusRequest,
    ListAuditEventsRequest, StopRequest, StopResponse, UpgradeRequest, UpgradeResponse, UpgradeStatus,
};
use api::daemon::{GetMetricsRequest, GetMetricsResponse};
use api::daemon::{GetProjectAlertsRequest, ProjectAlerts, TestAlertTargetResponse};
use api::types::{AuditEvent, NamedAlertTarget};
use futures::stream::BoxStream;
use manager::state::codec;
use model::Timestamp;
use model::access::Principal;
use oci::Digest;
use tokio::sync::{OnceCell, Semaphore, mpsc};
use tonic::{Request, Response, Status, Streaming};

use super::{compat, trampoline};
use crate::audit::Recorder;
use crate::metrics::Metrics;
use crate::node::ClusterNode;
use crate::reload::ConfigSource;
use crate::stop::NodeStop;
use crate::tcp::TcpConfig;

/// The maximum size of an uploaded binary in bytes.
const MAX_BINARY_BYTES: u64 = 1 << 30;

/// The time for the response to leave through a reverse tunnel, which closes when the daemon shuts down.
const RESPONSE_DELAY: Duration = Duration::from_millis(250);

/// A binary that has passed the checks and awaits its trial.
pub struct Staged {
    pub path: PathBuf,
    /// Whether it is part of a rolling upgrade.
    pub is_rolling: bool,
}

/// The implementation of the `Daemon` gRPC service. Clones share their state.
#[derive(Clone)]
pub struct DaemonApi(Arc<Inner>);

struct Inner {
    program: PathBuf,
    cluster: Arc<ClusterNode>,
    metrics: Metrics,
    started_at: Timestamp,
    rollback_reason: String,
    audit: Recorder,
    tcp: Option<TcpConfig>,
    stop: NodeStop,
    config: Arc<dyn ConfigSource>,
    /// Sends the staged binary to the main loop, which then shuts the daemon down.
    upgrade_tx: mpsc::Sender<Staged>,
    /// Has one permit, except from the start of an upload until the end of the trial.
    idle: Semaphore,
    /// The digest of the running binary.
    digest: OnceCell<Digest>,
}

impl DaemonApi {
    /// Creates the service for a daemon whose binary is at `program`.
    pub(crate) fn new(
        program: PathBuf,
        metrics: Metrics,
        upgrade_tx: mpsc::Sender<Staged>,
        is_trial: bool,
        audit: Recorder,
        tcp: Option<TcpConfig>,
        config: Arc<dyn ConfigSource>,
    ) -> Self {
        let rollback_reason = std::env::var(trampoline::ROLLBACK_REASON_VAR).unwrap_or_default();
        if !rollback_reason.is_empty() {
            tracing::error!(
                reason = rollback_reason,
                "the upgrade was rolled back because the new binary failed its trial"
            );
        }
        let started_at = agent::clock::wall();
        let idle = Semaphore::new(usize::from(!is_trial));
        let stop = NodeStop::default();
        Self(Arc::new(Inner {
            program,
            cluster: metrics.cluster.clone(),
            metrics,
            started_at,
            rollback_reason,
            audit,
            tcp,
            stop,
            config,
            upgrade_tx,
            idle,
            digest: OnceCell::new(),
        }))
    }

    /// Returns the stop that clients request through this service.
    pub(crate) fn node_stop(&self) -> &NodeStop {
        &self.0.stop
    }

    /// Creates the tonic server for this service.
    pub fn server(&self) -> DaemonServer<Self> {
        DaemonServer::new(self.clone())
    }

    /// Checks that the binary can be replaced, and that a daemon could start afterwards.
    async fn check_host(&self) -> Result<(), Status> {
        let directory = self.0.program.parent().unwrap_or(Path::new("/"));
        rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).map_err(|error| {
            Status::failed_precondition(format!("cannot replace {}: {error}", self.0.program.display()))
        })?;

        // With an invalid configuration, neither the new binary nor the rollback could start.
        let config = Arc::clone(&self.0.config);
        let valid = tokio::task::spawn_blocking(move || config.check()).await;
        valid.map_err(|error| error.to_string()).flatten().map_err(|reason| {
            Status::failed_precondition(format!("cannot upgrade until the configuration is valid: {reason}"))
        })
    }

    /// Receives a binary at `path` and checks that the daemon may switch to it. Also returns its release.
    async fn stage(&self, path: &Path, chunks: Streaming<UpgradeRequest>) -> Result<(Staged, String), Status> {
        let rolling_digest = receive(path, chunks).await?;
        if let Some(expected) = &rolling_digest
            && *expected != digest_of(path.into()).await?.to_string()
        {
            return Err(Status::data_loss("the upload is incomplete or damaged; nothing has changed"));
        }

        self.check_host().await?;
        let release = compat::check(path, &self.0.cluster.logs().await).await.map_err(|reason| {
            Status::failed_precondition(format!("cannot upgrade to this binary; nothing has changed: {reason}"))
        })?;

        let is_rolling = rolling_digest.is_some();
        if is_rolling {
            self.0.cluster.check_other_managers().await?;
        }
        Ok((Staged { path: path.into(), is_rolling }, release))
    }
}

#[tonic::async_trait]
impl Daemon for DaemonApi {
    type ListAuditEventsStream = BoxStream<'static, Result<AuditEvent, Status>>;

    async fn get_daemon(&self, request: Request<GetDaemonRequest>) -> Result<Response<GetDaemonResponse>, Status> {
        let address = self.0.tcp.iter().flat_map(|tcp| &tcp.addresses).next().copied();
        let address = address.or(self.0.cluster.user_listener());
        let operator = self.0.tcp.as_ref().and_then(|tcp| tcp.operator.as_ref());
        Ok(Response::new(GetDaemonResponse {
            release: env!("CARGO_PKG_VERSION").into(),
            pid: std::process::id(),
            started_at: self.0.started_at.0,
            rollback_reason: self.0.rollback_reason.clone(),
            tcp_address: address.map(|it| self.0.cluster.reachable_address(it).to_string()).unwrap_or_default(),
            tcp_ca: operator.map(|operator| api::tls::certificates_only(&operator.ca)).unwrap_or_default(),
            caller: request.extensions().get::<Principal>().map(|principal| Caller {
                name: principal.name.clone(),
                role: principal.role.to_string(),
                stacks: principal.stacks.iter().cloned().collect(),
            }),
        }))
    }

    async fn test_alert_target(
        &self,
        request: Request<NamedAlertTarget>,
    ) -> Result<Response<TestAlertTargetResponse>, Status> {
        crate::alerts::send_test(&self.0.cluster, request.into_inner()).await?;
        Ok(Response::new(TestAlertTargetResponse {}))
    }

    async fn get_project_alerts(&self, _: Request<GetProjectAlertsRequest>) -> Result<Response<ProjectAlerts>, Status> {
        crate::alerts::report_projects(&self.0.cluster).await.map(Response::new)
    }

    async fn get_metrics(&self, _: Request<GetMetricsRequest>) -> Result<Response<GetMetricsResponse>, Status> {
        let text = self.0.metrics.clone().text().await;
        Ok(Response::new(GetMetricsResponse { text: String::from_utf8_lossy(&text).into_owned() }))
    }

    async fn get_state(&self, _: Request<GetStateRequest>) -> Result<Response<GetStateResponse>, Status> {
        let manager = self.0.cluster.manager().await;
        let manager = manager.ok_or_else(|| Status::failed_precondition("this node has no running manager"))?;
        let published = manager.store().published();
        let version = published.state.version;
        let level = manager.feature_level();
        let digest = tokio::task::spawn_blocking(move || codec::digest_of(&published.encode())).await;
        let digest = digest.map_err(|error| Status::internal(error.to_string()))?.to_vec();
        Ok(Response::new(GetStateResponse { version, digest, level }))
    }

    async fn list_audit_events(
        &self,
        request: Request<ListAuditEventsRequest>,
    ) -> Result<Response<Self::ListAuditEventsStream>, Status> {
        let audit = self.0.audit.clone();
        let since = request.into_inner().since;
        let events = tokio::task::spawn_blocking(move || audit.events(since)).await;
        let events = events.map_err(io::Error::other).flatten();
        let events = events.map_err(|error| Status::internal(format!("cannot read the audit log: {error}")))?;
        Ok(Response::new(Box::pin(futures::stream::iter(events.map(Ok)))))
    }

    async fn stop(&self, _: Request<StopRequest>) -> Result<Response<StopResponse>, Status> {
        Ok(Response::new(StopResponse { failures: self.0.stop.request().await }))
    }

    async fn get_upgrade_status(&self, _: Request<GetUpgradeStatusRequest>) -> Result<Response<UpgradeStatus>, Status> {
        let digest = self.0.digest.get_or_try_init(|| digest_of("/proc/self/exe".into())).await?;
        let checked = self.check_host().await.and(self.0.cluster.check_health().await);
        Ok(Response::new(UpgradeStatus {
            release: env!("CARGO_PKG_VERSION").into(),
            digest: digest.to_string(),
            architecture: std::env::consts::ARCH.into(),
            started_at: self.0.started_at.0,
            rollback_reason: self.0.rollback_reason.clone(),
            in_progress: self.0.idle.available_permits() == 0,
            problem: checked.as_ref().err().map(api::client::status_message).unwrap_or_default(),
        }))
    }

    async fn upgrade(&self, request: Request<Streaming<UpgradeRequest>>) -> Result<Response<UpgradeResponse>, Status> {
        let permit = self.0.idle.try_acquire();
        let permit = permit.map_err(|_| Status::failed_precondition("another upgrade is in progress"))?;
        let next = trampoline::staging_path(&self.0.program);
        let (staged, release) = self.stage(&next, request.into_inner()).await.inspect_err(|_| {
            // Report the original error. If the removal fails, the next upgrade overwrites the file.
            let _ = fs::remove_file(&next);
        })?;

        tracing::info!(release, "switching to the new binary; containers keep running");
        permit.forget();
        let upgrade_tx = self.0.upgrade_tx.clone();
        tokio::spawn(async move {
            tokio::time::sleep(RESPONSE_DELAY).await;
            // An error means that the daemon is already shutting down.
            let _ = upgrade_tx.send(staged).await;
        });
        Ok(Response::new(UpgradeResponse { release }))
    }
}

/// Writes the uploaded binary next to the running one, so that it can later be renamed into place atomically. Returns
/// the digest that a rolling upgrade announces.
async fn receive(path: &Path, mut chunks: Streaming<UpgradeRequest>) -> Result<Option<String>, Status> {
    let failed = |error: io::Error| {
        Status::failed_precondition(format!("cannot write {}: {error}; nothing has changed", path.display()))
    };
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
        _ => {}
    }

    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o755).open(path).map_err(failed)?;
    let mut length = 0;
    let mut digest = None;
    while let Some(UpgradeRequest { chunk, rolling_digest }) = chunks.message().await? {
        digest = digest.or(rolling_digest);
        length += chunk.len() as u64;
        if length > MAX_BINARY_BYTES {
            return Err(Status::invalid_argument("the binary exceeds the maximum size of 1 GiB"));
        }
        file = tokio::task::spawn_blocking(move || file.write_all(&chunk).map(|()| file))
            .await
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(failed)?;
    }

    let synced = tokio::task::spawn_blocking(move || file.sync_all()).await;
    synced.map_err(|error| Status::internal(error.to_string()))?.map_err(failed)?;
    Ok(digest)
}

async fn digest_of(path: PathBuf) -> Result<Digest, Status> {
    let hash = move || -> io::Result<Digest> {
        let mut file = io::BufReader::new(fs::File::open(path)?);
        let mut hasher = oci::Hasher::new();
        while let length @ 1.. = file.fill_buf()?.len() {
            hasher.update(file.buffer());
            file.consume(length);
        }
        Ok(hasher.finish())
    };

    let digest = tokio::task::spawn_blocking(hash).await.map_err(io::Error::other).flatten();
    digest.map_err(|error| Status::internal(format!("cannot read the binary: {error}")))
}
