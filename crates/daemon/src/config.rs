//! The daemon's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use agent::{Logging, UsernsConfig};
use registry::Settings;

use crate::node::AddressSpec;
use crate::tcp::TcpConfig;

/// Validated settings for [`run`](crate::run).
pub struct Config {
    /// The directory for state that must survive a reboot.
    pub data_dir: PathBuf,
    /// The directory for sockets and other state that need not survive a reboot.
    pub run_dir: PathBuf,
    /// The address pools of local networks, and the settings of the default network.
    pub networks: model::ipam::LocalNetworkConfig,
    /// The default logging configuration for containers.
    pub logging: Logging,
    /// The image registry settings.
    pub registries: Settings,
    /// Additional OCI runtimes, by name.
    pub runtimes: BTreeMap<String, PathBuf>,
    /// The user namespace remapping for containers.
    pub users: Option<UsernsConfig>,
    /// The user who runs the daemon, unless that is root.
    pub rootless: Option<model::Rootless>,
    /// The CDI specification directories. `None` selects the default directories.
    pub cdi: Option<Vec<PathBuf>>,
    /// Where the network plugins for a kubelet's pods are. `None` serves no kubelet.
    pub cri: Option<agent::pods::CniDirs>,
    /// The ulimits of containers that do not set them, by name.
    pub default_ulimits: BTreeMap<String, model::Ulimit>,
    /// The parent cgroup or systemd slice of containers that do not specify one.
    pub cgroup_parent: Option<String>,
    /// The node's engine labels.
    pub labels: BTreeMap<String, String>,
    /// The generic resources that services can request.
    pub generic: BTreeMap<String, u64>,
    /// The TCP listener for remote clients.
    pub remote: Option<TcpConfig>,
    /// The address of the Prometheus metrics endpoint.
    pub metrics: Option<SocketAddr>,
    /// The addresses that the node uses in a cluster.
    pub addresses: AddressSpec,
    /// The highest feature level that this node's manager supports.
    pub feature_level: u32,
    /// Whether to import the `orca/demo` image.
    pub has_demo: bool,
    /// Whether disk pressure triggers the deletion of build cache and unused images.
    pub auto_prune: bool,
    /// Whether the daemon only serves the API and performs removals.
    pub safe_mode: bool,
}

impl Config {
    /// Returns whether a daemon has used the data directory, or may have if that is unreadable.
    pub fn has_run(&self) -> bool {
        self.data_dir.join(agent::identity::FILE).try_exists().unwrap_or(true)
    }
}
