//! The components of a running node.

use std::collections::BTreeSet;
use std::sync::Arc;

use image::{Store, Unpacker};
use model::LogConfig;
use sys::keyed_lock::KeyedLocks;
use volume::Volumes;

use crate::barrier::DescriptionBarrier;
use crate::bundle::HostInfo;
use crate::containers::ContainerManager;
use crate::events::Events;
use crate::history::Recorder;
use crate::images::ImageSources;
use crate::logs::retained::RetainedLogs;
use crate::network::NetworkController;
use crate::pods::Pods;
use crate::proxy::ProxySupervisor;
use crate::volumes::capture::Captures;

/// The components and settings that request handlers work with. [`Agent::start`](crate::Agent::start) assembles them.
pub struct Node {
    pub containers: ContainerManager,
    /// The pods of a kubelet.
    pub pods: Arc<Pods>,
    pub images: Arc<Store>,
    /// The registries and peer nodes from which missing images are pulled.
    pub image_sources: Arc<ImageSources>,
    /// The unpacker for image layers.
    pub unpacker: Unpacker,
    pub networks: Arc<NetworkController>,
    pub proxy: Arc<ProxySupervisor>,
    /// The node's volumes. Create and remove volumes through `containers`, which persists the change.
    pub volumes: Arc<Volumes>,
    /// Copies volumes for backups and standbys.
    pub captures: Arc<Captures>,
    /// Waits until the managers know a change to the volumes.
    pub barrier: Arc<DescriptionBarrier>,
    /// The user-visible event log (`orca events`).
    pub events: Arc<Events>,
    /// The metrics of the last day.
    pub history: Recorder,
    /// The problems that the node currently observes on itself.
    pub conditions: tokio::sync::watch::Sender<model::NodeConditions>,
    /// The nodes that have backends for this node and do not respond through the mesh.
    pub unreachable_peers: tokio::sync::watch::Sender<BTreeSet<model::NodeId>>,
    /// The other machine that last tried to connect with this node's identity, and when.
    pub last_clone: tokio::sync::watch::Sender<Option<(String, std::time::Instant)>>,
    /// Why the node cannot receive or apply the swarm's assignments.
    pub assignment_error: tokio::sync::watch::Sender<Option<String>>,
    /// The host's features, as detected at startup.
    pub host: Arc<HostInfo>,
    /// The log configuration for containers that do not specify a log driver.
    pub default_log: LogConfig,
    /// The logs of removed tasks.
    pub retained_logs: Arc<RetainedLogs>,
    /// The part of the node's description that comes from the host and the daemon's configuration.
    pub description: tokio::sync::watch::Sender<model::NodeDescription>,
    /// Warnings about the daemon's configuration, for `info`.
    pub config_warnings: parking_lot::Mutex<Vec<String>>,
    /// Warnings about addresses that the daemon cannot listen on yet, by setting and address, for `info`.
    pub listener_warnings: parking_lot::Mutex<std::collections::BTreeMap<(&'static str, std::net::SocketAddr), String>>,
    /// Locks for the build cache directories, which persist across builds.
    pub build_caches: KeyedLocks<String, tokio::sync::Mutex<()>>,
}
