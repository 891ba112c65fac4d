//! Monitors the node's conditions.
//!
//! - `detect`: thresholds and hysteresis. Pure
//! - `disk`: measures and test-writes the data directory
//! - `links`: the reachability of other nodes. Pure
//! - `reclaim`: deletes unused images and build cache

mod detect;
mod disk;
mod links;
mod reclaim;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use model::event::EventType;
use model::{ContainerId, NodeConditions};

use crate::containers::failed_disk::ForcedStop;
use crate::managers::CurrentId;
use crate::node::Node;
use crate::offload::blocking;
pub use detect::{Capacity, Disk};
use detect::{Detector, Sample, parse_meminfo};
use disk::DiskProbe;
pub use disk::capacity;
pub(crate) use disk::{free_bytes, has_room, space_after};
use links::Links;
pub(crate) use links::avoid_unreachable;
pub use reclaim::{collect_images, reclaim_under_pressure};

/// The time between two calls of [`Monitor::sample`].
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// A clone counts as gone once it has not tried to connect for this long.
const CLONE_TIMEOUT: Duration = Duration::from_secs(20);

/// The time between two readings of the CDI files. A driver's service may write them after the daemon has started.
const DEVICE_INTERVAL: Duration = Duration::from_secs(10);

/// Keeps the node's CDI devices in its description. Runs until it is cancelled.
pub async fn report_devices(node: Arc<Node>) {
    loop {
        tokio::time::sleep(DEVICE_INTERVAL).await;
        let host = node.host.clone();
        let read = move || Ok(crate::executor::cdi::registry(&host.cdi).all_devices());
        if let Ok(devices) = blocking("reading CDI files", read).await {
            node.description.send_if_modified(|it| std::mem::replace(&mut it.devices, devices.clone()) != devices);
        }
    }
}

/// Measures the node and publishes the result in [`Node::conditions`].
pub struct Monitor {
    node: Arc<Node>,
    id: CurrentId,
    disk: DiskProbe,
    links: Links,
    detector: Detector,
    stops: BTreeMap<ContainerId, ForcedStop>,
}

impl Monitor {
    /// Creates a monitor for a node that has no conditions yet.
    pub fn new(node: Arc<Node>, id: CurrentId, data_dir: PathBuf) -> Self {
        Self {
            node,
            id,
            disk: DiskProbe::new(data_dir),
            links: Links::default(),
            detector: Detector::default(),
            stops: BTreeMap::new(),
        }
    }

    /// Takes one sample. `is_raft_stalled` is the state of the local manager, or `None` if it is unknown.
    pub async fn sample(&mut self, has_session: bool, is_raft_stalled: Option<bool>) {
        // Without a session the whole network may be down, and the node should not return with a stale condition.
        let is_mesh_silent = self.probe_links().await.filter(|is_silent| has_session || !is_silent);
        let (disk, write) = self.disk.sample(self.detector.suspects_disk()).await;
        let memory = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_meminfo(&text));

        let unreachable = self.links.unreachable();
        let mut now = self.detector.step(Sample {
            disk,
            memory,
            is_mesh_silent,
            is_raft_stalled,
            write,
            has_unreachable_peer: !unreachable.is_empty(),
            has_clone: self.node.last_clone.borrow().as_ref().is_some_and(|(_, at)| at.elapsed() < CLONE_TIMEOUT),
        });

        now.assignments_failed = self.node.assignment_error.borrow().is_some();

        if unreachable != *self.node.unreachable_peers.borrow() {
            self.node.unreachable_peers.send_replace(unreachable);
        }

        let mut before = now;
        self.node.conditions.send_if_modified(|published| {
            // These conditions are not measured. A shutdown may set the first at any moment.
            now.stopping = published.stopping;
            now.safe_mode = published.safe_mode;
            before = std::mem::replace(published, now);
            before != now
        });
        self.announce(before, now);

        if now.disk_failed {
            self.node.containers.stop_without_disk(&mut self.stops);
        } else {
            self.stops.clear();
        }
    }

    /// Runs a round of echo requests. Returns whether this node has peers and none has responded, if that is known.
    async fn probe_links(&mut self) -> Option<bool> {
        let assigned = self.node.networks.assignments();
        let targets = self.links.targets(&assigned);
        if assigned.peers.is_empty() {
            return Some(false);
        }

        let responded = self.node.networks.echo(targets.clone()).await?;
        let is_silent = responded.is_empty();
        self.links.record(targets, responded);
        Some(is_silent)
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
    blocking("measuring free disk space", move || Ok(disk::capacity(&path))).await.ok()?
}
