//! Monitors the node's conditions (ADR 58).
//!
//! - `detect`: thresholds and hysteresis. Pure
//! - `reclaim`: garbage collection under disk pressure

mod detect;
mod reclaim;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::NodeConditions;
use model::event::EventType;

use crate::managers::CurrentId;
use crate::node::Node;
use crate::offload::blocking;
use detect::{Capacity, Detector, Disk, Sample, parse_meminfo};
pub use reclaim::reclaim_under_pressure;

/// The time between two calls of [`Monitor::sample`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Measures the node and publishes the result in [`Node::conditions`].
pub struct Monitor {
    node: Arc<Node>,
    id: CurrentId,
    data_dir: PathBuf,
    detector: Detector,
}

impl Monitor {
    /// Creates a monitor for a node that has no conditions yet.
    pub fn new(node: Arc<Node>, id: CurrentId, data_dir: PathBuf) -> Self {
        Self { node, id, data_dir, detector: Detector::default() }
    }

    /// Takes one sample. `is_raft_stalled` is the state of the local manager, or `None` if it is unknown.
    pub async fn sample(&mut self, has_session: bool, is_raft_stalled: Option<bool>) {
        // Without a session the whole network may be down, and the node should not return with a stale condition.
        let is_mesh_silent = self.node.networks.is_mesh_silent().await.filter(|is_silent| has_session || !is_silent);
        let disk = measure_disk(&self.data_dir).await;
        let memory = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_meminfo(&text));
        let now = self.detector.step(Sample { disk, memory, is_mesh_silent, is_raft_stalled });
        let before = *self.node.conditions.borrow();
        if now != before {
            self.node.conditions.send_replace(now);
            self.announce(before, now);
        }
    }

    fn announce(&self, before: NodeConditions, now: NodeConditions) {
        for condition in now.all().into_iter().filter(|condition| !before.all().contains(condition)) {
            if condition.is_active {
                tracing::warn!(condition = condition.name, reason = condition.message, "this node has a condition");
            } else {
                tracing::info!(condition = condition.name, "a condition of this node has ended");
            }
            let attributes = [("condition", condition.name.to_owned()), ("active", condition.is_active.to_string())];
            self.node.events.record(EventType::Daemon, "condition", self.id.get().to_string(), &attributes);
        }
    }
}

async fn measure_disk(path: &Path) -> Option<Disk> {
    let path = path.to_owned();
    let stat = blocking("measuring free disk space", move || Ok(rustix::fs::statvfs(&path).ok())).await.ok()??;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Some(Disk {
        bytes: Capacity { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) },
        inodes: Capacity { free: stat.f_favail, total: stat.f_files },
    })
}
