//! Kills the running containers that a starting daemon cannot manage, as after its data directory was restored from an
//! older copy. They would otherwise write to volumes together with their successors.
//!
//! A container is this daemon's only if it is in its run directory and, unless it has none, in its cgroup.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use cgroup::Cgroup;
use cgroup::members::Members;
use model::ContainerId;

use super::Executor;
use crate::shim_client::{self, ShimClientError};

/// How long to wait for killed processes. One that is blocked on a disk stays, but runs no more code.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a shim to remove its state directory. A dead shim never does.
const SHIM_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Executor {
    /// Kills each container that is not `recorded`, or whose shim does not listen in its bundle, and waits for it.
    /// Returns the containers that have files and no record.
    pub async fn kill_strays(&self, recorded: &BTreeSet<ContainerId>) -> BTreeSet<ContainerId> {
        let started = containers_in(&self.paths.shim_states());
        let checks = started.iter().map(|id| self.kill_if_stray(*id, recorded.contains(id)));
        let killed = futures::future::join_all(checks).await.into_iter().flatten();

        killed.chain(containers_in(&self.paths.containers())).filter(|id| !recorded.contains(id)).collect()
    }

    async fn kill_if_stray(&self, id: ContainerId, is_recorded: bool) -> Option<ContainerId> {
        let bundle = self.paths.bundle(id);
        if is_recorded && !matches!(shim_client::state(&bundle).await, Err(ShimClientError::NotRunning { .. })) {
            return None;
        }

        let members = Members::new(self.cgroups.find(id).unwrap_or_else(Cgroup::none), &self.paths.shim_state(id));
        if members.processes().is_empty() {
            return None;
        }

        tracing::warn!(container = %id.short(), "killing a running container that has no record or no shim");
        poll(EXIT_TIMEOUT, || members.send_kill().is_empty()).await;

        // The shim's cleanup must not hit the next run, which may have the same cgroup.
        poll(SHIM_TIMEOUT, || !self.paths.shim_state(id).exists()).await;
        Some(id)
    }
}

fn containers_in(dir: &Path) -> BTreeSet<ContainerId> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

async fn poll(timeout: Duration, is_done: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_done() && start.elapsed() < timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
