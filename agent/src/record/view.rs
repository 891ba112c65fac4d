//! Read-only snapshots of containers for API callers.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use model::{
    AttachConfig, ContainerId, ContainerPhase, ContainerSpec, ContainerStatus, ErrorText, MacAddress, NetworkId,
    NetworkMode, PortSpec, Timestamp,
};
use net::plan::SubnetPlan;

use super::TaskRef;
use crate::health::Probe;

/// A snapshot of a container's configuration and state.
#[derive(Debug, Clone)]
pub struct ContainerView {
    pub id: ContainerId,
    pub name: String,
    pub spec: ContainerSpec,
    pub network: NetworkMode,
    /// The published ports.
    pub ports: Vec<PortSpec>,
    /// The digest of the image's config.
    pub image_id: String,
    pub created_at: Timestamp,
    pub status: ContainerStatus,
    /// The task that owns the container, or `None` for a standalone container.
    pub task: Option<TaskRef>,
    /// See [`ContainerRecord::is_hidden`](super::ContainerRecord::is_hidden).
    pub is_hidden: bool,
    /// Whether the container is removed when it exits.
    pub auto_remove: bool,
    /// Whether the user asked to publish all exposed ports.
    pub publish_all: bool,
    /// The `--volumes-from` arguments, as `CONTAINER[:ro]`.
    pub volumes_from: Vec<String>,
    /// The streams that the client attached to at creation, and the file to which it wrote the container ID
    /// (`--cidfile`).
    pub attach: AttachConfig,
    /// The effective entrypoint and command.
    pub args: Vec<String>,
    /// The path of the current log file.
    pub log_path: PathBuf,
    /// The error from the last start, if it failed.
    pub error: Option<ErrorText>,
    /// The container's network attachments.
    pub attachments: Vec<AttachmentView>,
    pub mounts: Vec<MountView>,
    /// Whether a user has stopped the container. For a project's, only once its manager has recorded that, because a
    /// start must otherwise be requested as a restart.
    pub stopped_by_user: bool,
    /// Whether the OOM killer ended the last run. Unlike in `status`, this stays set while the next run is running.
    pub last_run_oom_killed: bool,
    /// The image's labels, overridden by the spec's.
    pub labels: BTreeMap<String, String>,
    /// The most recent health probes, oldest first.
    pub health_log: Vec<Probe>,
    /// The number of consecutive failed probes, excluding those ignored during the start period.
    pub failing_streak: u32,
}

impl ContainerView {
    /// Returns whether `docker ps` would show the container without `--all`.
    pub fn is_up(&self) -> bool {
        matches!(self.status.phase, ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting)
    }
}

/// A container's attachment to a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttachmentView {
    pub network_id: NetworkId,
    /// The name of the network.
    pub network: String,
    /// The container's addresses on the network.
    pub addresses: Vec<IpAddr>,
    /// The network's subnets, each with the node's gateway address.
    pub subnets: Vec<SubnetPlan>,
    /// Additional DNS names of the container on the network.
    pub aliases: Vec<String>,
    /// The MAC address of the container's interface.
    pub mac: Option<MacAddress>,
}

/// A mount of a container, as shown by `inspect`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountView {
    /// The mount type, such as `volume`, `bind`, `tmpfs` or `image`.
    pub kind: &'static str,
    /// The volume name. Empty for other mount types.
    pub name: String,
    /// The volume driver. Empty for other mount types.
    pub driver: String,
    /// The path on the host. Empty for tmpfs.
    pub source: String,
    /// The path in the container.
    pub target: String,
    pub read_only: bool,
}
