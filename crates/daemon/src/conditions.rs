//! Runs the agent's condition monitor, which also needs the state of the local manager.

use std::path::Path;
use std::sync::Arc;

use agent::Agent;
use agent::conditions::{Monitor, SAMPLE_INTERVAL, collect_images, reclaim_under_pressure, report_devices};
use tokio::task::JoinSet;

use crate::node::ClusterNode;

/// Starts monitoring and, with `auto_prune`, garbage collection. Both stop when the result is dropped.
pub fn spawn(agent: &Agent, cluster: Arc<ClusterNode>, data_dir: &Path, auto_prune: bool) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(report_devices(agent.node().clone()));
    if auto_prune {
        tasks.spawn(collect_images(agent.node().clone()));
        tasks.spawn(reclaim_under_pressure(agent.node().clone(), data_dir.to_owned()));
    }

    let mut monitor = Monitor::new(agent.node().clone(), agent.current_id(), data_dir.to_owned());
    tasks.spawn(async move {
        loop {
            // A role change holds the lock on the manager, and may itself be waiting for disk space.
            let is_stalled = async { cluster.manager().await.is_some_and(|manager| manager.is_log_stalled()) };
            let is_stalled = tokio::time::timeout(SAMPLE_INTERVAL, is_stalled).await.ok();
            monitor.sample(cluster.has_session(), is_stalled).await;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    });
    tasks
}
