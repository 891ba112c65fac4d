//! Supervises the node's HTTP proxy (ADR 68).
//!
//! - [`config`]: derives the proxy's configuration from the assignments. Pure
//! - `reconcile`: starts, configures and replaces each `process` through `client`, and owns the `listeners`
//! - `stats` and `access_log`: read and validate what the proxy reports

pub(crate) mod access_log;
mod client;
pub mod config;
pub(crate) mod listeners;
mod process;
mod reconcile;
mod stats;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::proxy::control::{Reply, Request};
use model::proxy::{CanaryStats, ProxyConfig, ProxyStatus};
use model::{Metric, TaskId};
use tokio::sync::watch;

use crate::paths::Paths;
use process::Process;
pub(crate) use reconcile::Reconciler;

const STATS_TIMEOUT: Duration = Duration::from_secs(3);
const IN_FLIGHT_POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Clone)]
struct Desired {
    /// Increases with every change.
    revision: u64,
    config: Arc<ProxyConfig>,
    /// Whether `config` was read from disk, because no manager has responded yet.
    is_stored: bool,
    is_reset: bool,
}

impl Desired {
    fn has_routes(&self) -> bool {
        !self.config.services.is_empty()
    }
}

/// The result of the last pass of the [`Reconciler`].
#[derive(Default)]
struct Observed {
    revision: u64,
    /// The process that accepts connections.
    serving: Option<Arc<Process>>,
    /// All processes, including those that are draining.
    processes: Vec<Arc<Process>>,
    ports: Vec<u16>,
}

/// The handle through which the agent configures and queries the proxy.
pub struct ProxySupervisor {
    run_dir: PathBuf,
    socket_dir: PathBuf,
    log_dir: PathBuf,
    desired: watch::Sender<Desired>,
    observed: watch::Sender<Observed>,
    status: watch::Sender<ProxyStatus>,
}

impl ProxySupervisor {
    /// Creates the handle. `stored` is used until the first [`configure`](Self::configure), but only if no proxy is
    /// running.
    pub(crate) fn new(paths: &Paths, stored: ProxyConfig) -> Self {
        let desired = Desired { revision: 1, config: Arc::new(stored), is_stored: true, is_reset: false };
        Self {
            run_dir: paths.run().to_owned(),
            socket_dir: paths.run().join("proxy"),
            log_dir: paths.data().join("proxy"),
            desired: watch::Sender::new(desired),
            observed: watch::Sender::default(),
            status: watch::Sender::default(),
        }
    }

    /// Sets the configuration, which is applied in the background.
    pub(crate) fn configure(&self, config: ProxyConfig) {
        self.desired.send_if_modified(|desired| {
            let is_new = desired.is_stored || *desired.config != config;
            if is_new {
                (desired.config, desired.is_stored) = (Arc::new(config), false);
                desired.revision += 1;
            }
            is_new
        });
    }

    /// Waits until every proxy has applied the current configuration or has been killed.
    pub(crate) async fn wait_applied(&self) {
        let revision = self.desired.borrow().revision;
        let _ = self.observed.subscribe().wait_for(|observed| observed.revision >= revision).await;
    }

    /// Waits until this node's proxies have finished their requests to a task that is no longer a backend.
    pub(crate) async fn drain(&self, task: TaskId) {
        if self.config().services.iter().flat_map(|service| &service.backends).any(|backend| backend.task == task) {
            return;
        }
        self.wait_applied().await;
        let processes = self.observed.borrow().processes.clone();
        for process in processes {
            while let Ok(Reply::InFlight(tasks)) = process.call(&Request::InFlight).await
                && tasks.contains_key(&task)
            {
                tokio::time::sleep(IN_FLIGHT_POLL_INTERVAL).await;
            }
        }
    }

    /// Kills all proxies and removes their files. No proxy starts afterwards.
    pub(crate) async fn reset(&self) {
        self.desired.send_modify(|desired| (desired.revision, desired.is_reset) = (desired.revision + 1, true));
        self.wait_applied().await;
        for dir in [&self.socket_dir, &self.log_dir] {
            let _ = tokio::fs::remove_dir_all(dir).await;
        }
    }

    pub(crate) fn config(&self) -> Arc<ProxyConfig> {
        self.desired.borrow().config.clone()
    }

    pub(crate) fn log_dir(&self) -> &Path {
        &self.log_dir
    }

    /// Returns the TCP ports on which the proxy is listening.
    pub fn ports(&self) -> Vec<u16> {
        self.observed.borrow().ports.clone()
    }

    /// Returns the status that the node reports to the managers.
    pub fn status(&self) -> ProxyStatus {
        self.status.borrow().clone()
    }

    /// Waits until the status differs from `known`.
    pub(crate) async fn status_changed(&self, known: &ProxyStatus) {
        let _ = self.status.subscribe().wait_for(|status| status != known).await;
    }

    /// Returns the counts of each canary release in progress, or nothing if the proxy does not respond. The counts
    /// restart from zero when the proxy is replaced.
    pub async fn canary_stats(&self) -> Vec<CanaryStats> {
        match self.query(&Request::CanaryStats).await {
            Some(Reply::CanaryStats(reported)) => stats::configured_canaries(&self.config(), reported),
            _ => Vec::new(),
        }
    }

    /// Returns the proxy's metrics, or nothing if there are no routes.
    pub async fn metrics(&self) -> Vec<Metric> {
        match self.query(&Request::Stats).await {
            Some(Reply::Stats { counters, routes }) => {
                let up = vec![stats::up(self.status().error.is_empty())];
                [up, stats::totals(counters), stats::per_route(&self.config(), &routes)].concat()
            }
            _ if self.desired.borrow().has_routes() => vec![stats::up(false)],
            _ => Vec::new(),
        }
    }

    async fn query(&self, request: &Request) -> Option<Reply> {
        let process = self.observed.borrow().serving.clone()?;
        tokio::time::timeout(STATS_TIMEOUT, process.call(request)).await.ok()?.ok()
    }
}
