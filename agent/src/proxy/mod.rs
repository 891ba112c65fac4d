//! Supervises the node's HTTP proxy.
//!
//! - [`config`]: derives the proxy's configuration from the assignments. Pure
//! - `reconcile`: starts, configures and replaces each `process` through `client`, and owns the `listeners`
//! - `stats`, `load` and `access_log`: read and validate what the proxy reports

pub(crate) mod access_log;
mod client;
pub mod config;
pub(crate) mod listeners;
mod load;
mod process;
mod reconcile;
mod stats;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::proxy::control::{Reply, Request};
use model::proxy::{CanaryStats, Outage, ProxyConfig, ProxyStatus, RouteStats};
use model::{Metric, TaskId};
use tokio::sync::watch;

use crate::paths::Paths;
use process::Process;
pub(crate) use reconcile::Reconciler;

const STATS_TIMEOUT: Duration = Duration::from_secs(3);
const IN_FLIGHT_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long a drained task stays out of the proxy, so that the managers can learn of its exit.
const EXIT_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Desired {
    /// Increases with every change.
    revision: u64,
    assigned: Arc<ProxyConfig>,
    /// The local tasks that are being stopped. Managers still list a task that a user stops.
    stopping: BTreeSet<TaskId>,
    /// `assigned` without the `stopping` tasks.
    config: Arc<ProxyConfig>,
    /// Whether `config` was read from disk, because no manager has responded yet.
    is_stored: bool,
    is_node_stopping: bool,
    is_stopped: bool,
    /// See [`config::reserved_ports`].
    reserved_ports: BTreeMap<u16, String>,
}

impl Desired {
    /// Recomputes `config`, and returns whether it has changed.
    fn refresh(&mut self) -> bool {
        let mut config = ProxyConfig::clone(&self.assigned);
        for service in &mut config.services {
            service.backends.retain(|backend| !self.stopping.contains(&backend.task));
        }
        if self.is_node_stopping {
            config.outage = Some(Outage::Stopping);
        }

        let has_changed = config != *self.config;
        if has_changed {
            (self.config, self.revision) = (Arc::new(config), self.revision + 1);
        }
        has_changed
    }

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
        let config = Arc::new(stored);
        let stopping = BTreeSet::new();
        let desired = Desired {
            revision: 1,
            assigned: config.clone(),
            stopping,
            config,
            is_stored: true,
            is_node_stopping: false,
            is_stopped: false,
            reserved_ports: BTreeMap::new(),
        };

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
            let was_stored = std::mem::take(&mut desired.is_stored);
            desired.revision += u64::from(was_stored);
            desired.assigned = Arc::new(config);
            desired.refresh() || was_stored
        });
    }

    /// Leaves to the node's projects those of the proxy's ports that they publish.
    pub(crate) fn reserve_ports(&self, assigned: &model::Assignments) {
        let ports = config::reserved_ports(assigned);
        self.desired.send_if_modified(|desired| {
            let has_changed = desired.reserved_ports != ports;
            desired.reserved_ports = ports;
            desired.revision += u64::from(has_changed);
            has_changed
        });
    }

    /// Replaces the configuration that was passed to [`new`](Self::new).
    pub(crate) fn configure_stored(&self, config: ProxyConfig) {
        self.desired.send_if_modified(|desired| {
            desired.assigned = Arc::new(config);
            desired.refresh()
        });
    }

    /// Waits until every proxy has applied the current configuration or has been killed.
    pub(crate) async fn wait_applied(&self) {
        let revision = self.desired.borrow().revision;
        let _ = self.observed.subscribe().wait_for(|observed| observed.revision >= revision).await;
    }

    /// Stops sending requests to a local task, and waits up to `timeout` for those in progress.
    pub(crate) async fn drain(self: &Arc<Self>, task: TaskId, timeout: Duration) {
        if !self.desired.borrow().has_routes() && self.observed.borrow().processes.is_empty() {
            return;
        }
        self.desired.send_if_modified(|desired| desired.stopping.insert(task) && desired.refresh());
        let _ = tokio::time::timeout(timeout, self.wait_for_requests(task)).await;
        // The stop may have been cancelled in the meantime.
        let supervisor = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(EXIT_DELAY).await;
            supervisor.resume(task);
        });
    }

    /// Lets a drained task receive requests again.
    pub(crate) fn resume(&self, task: TaskId) {
        self.desired.send_if_modified(|desired| desired.stopping.remove(&task) && desired.refresh());
    }

    /// Waits until no proxy of this node has a request in progress for `task`.
    pub(crate) async fn wait_for_requests(&self, task: TaskId) {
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

    /// Makes the health check fail from now on. Returns how long load balancers need to notice that.
    pub(crate) fn announce_stop(&self) -> Duration {
        self.desired.send_if_modified(|desired| {
            desired.is_node_stopping = true;
            desired.refresh()
        });

        let desired = self.desired.borrow();
        if desired.has_routes() { desired.config.edge.stop_delay } else { Duration::ZERO }
    }

    /// Kills all proxies. No proxy starts afterwards.
    pub(crate) async fn stop(&self) {
        self.desired.send_modify(|desired| (desired.revision, desired.is_stopped) = (desired.revision + 1, true));
        self.wait_applied().await;
    }

    /// Stops all proxies and removes their files.
    pub(crate) async fn reset(&self) {
        self.stop().await;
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

    /// Sets [`ProxyStatus::warnings`].
    pub(crate) fn set_warnings(&self, warnings: BTreeMap<model::ServiceId, String>) {
        self.status.send_if_modified(|status| std::mem::replace(&mut status.warnings, warnings) != status.warnings);
    }

    /// Sets [`ProxyStatus::project_hosts`] from the assignments of the node's project manager.
    pub(crate) fn set_project_hosts(&self, projects: &model::Assignments) {
        let hosts = config::project_hosts(projects);
        self.status.send_if_modified(|it| std::mem::replace(&mut it.project_hosts, hosts) != it.project_hosts);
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

    /// Returns the proxy's PID and the counts of the routes that have had requests. The PID is 0 if there are no
    /// routes. Returns `None` if the proxy does not respond.
    pub(crate) async fn route_stats(&self) -> Option<(u32, Vec<RouteStats>)> {
        if !self.desired.borrow().has_routes() {
            return Some((0, Vec::new()));
        }
        let process = self.observed.borrow().serving.clone()?;
        let reply = tokio::time::timeout(STATS_TIMEOUT, process.call(&Request::Stats)).await.ok()?.ok()?;
        let Reply::Stats { routes, .. } = reply else { return None };
        let used = stats::configured(&self.config(), &routes).into_iter().filter(|it| it.counts.responses != [0; 5]);
        Some((process.pid, used.cloned().collect()))
    }

    async fn query(&self, request: &Request) -> Option<Reply> {
        let process = self.observed.borrow().serving.clone()?;
        tokio::time::timeout(STATS_TIMEOUT, process.call(request)).await.ok()?.ok()
    }
}
