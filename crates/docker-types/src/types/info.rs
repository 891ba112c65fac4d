//! The response of `GET /info`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{ClusterInfo, GenericResource, OrderedMap, is_default};

/// System-wide information about a node. Contains the subset of Docker's fields that applies to Orca.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SystemInfo {
    #[serde(rename = "ID")]
    pub id: String,
    pub containers: u32,
    pub containers_running: u32,
    pub containers_paused: u32,
    pub containers_stopped: u32,
    pub images: u32,
    pub driver: String,
    pub driver_status: Vec<[String; 2]>,
    pub plugins: PluginsInfo,
    pub memory_limit: bool,
    pub swap_limit: bool,
    pub cpu_cfs_period: bool,
    pub cpu_cfs_quota: bool,
    #[serde(rename = "CPUShares")]
    pub cpu_shares: bool,
    #[serde(rename = "CPUSet")]
    pub cpu_set: bool,
    pub pids_limit: bool,
    #[serde(rename = "IPv4Forwarding")]
    pub ipv4_forwarding: bool,
    pub debug: bool,
    /// The number of files that the daemon has open.
    pub n_fd: u32,
    pub oom_kill_disable: bool,
    /// The number of async tasks in the daemon.
    pub n_goroutines: u32,
    pub system_time: String,
    pub logging_driver: String,
    pub cgroup_driver: String,
    pub cgroup_version: String,
    pub n_events_listener: u32,
    pub kernel_version: String,
    pub operating_system: String,
    #[serde(rename = "OSVersion")]
    pub os_version: String,
    #[serde(rename = "OSType")]
    pub os_type: String,
    pub architecture: String,
    pub index_server_address: String,
    pub registry_config: RegistryServiceConfig,
    #[serde(rename = "NCPU")]
    pub ncpu: u64,
    /// The node's total memory in bytes.
    pub mem_total: u64,
    pub generic_resources: Option<Vec<GenericResource>>,
    pub docker_root_dir: String,
    pub http_proxy: String,
    pub https_proxy: String,
    pub no_proxy: String,
    pub name: String,
    pub labels: Vec<String>,
    pub experimental_build: bool,
    pub server_version: String,
    pub runtimes: BTreeMap<String, Runtime>,
    pub default_runtime: String,
    pub live_restore_enabled: bool,
    pub isolation: String,
    pub init_binary: String,
    pub containerd_commit: Commit,
    pub runc_commit: Commit,
    pub init_commit: Commit,
    pub security_options: Vec<String>,
    pub firewall_backend: FirewallInfo,
    #[serde(rename = "CDISpecDirs")]
    pub cdi_spec_dirs: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub discovered_devices: Vec<DeviceInfo>,
    pub warnings: Option<Vec<String>>,
    /// The client section. It is not part of the Engine API; the CLI fills it in.
    #[serde(skip_serializing_if = "is_default")]
    pub client_info: Option<ClientInfo>,
    pub swarm: SwarmInfo,
}

/// A device that containers can request, and the driver that found it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeviceInfo {
    pub source: String,
    #[serde(rename = "ID")]
    pub id: String,
}

/// The available drivers of each kind.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PluginsInfo {
    pub volume: Vec<String>,
    pub network: Vec<String>,
    pub authorization: Option<Vec<String>>,
    pub log: Vec<String>,
}

/// The daemon's registry settings.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegistryServiceConfig {
    /// Registries by host name.
    pub index_configs: OrderedMap<IndexInfo>,
    #[serde(rename = "InsecureRegistryCIDRs")]
    pub insecure_registry_cidrs: Vec<String>,
    pub mirrors: Vec<String>,
}

/// The settings for one registry.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct IndexInfo {
    pub name: String,
    pub mirrors: Vec<String>,
    pub secure: bool,
    pub official: bool,
}

/// An OCI runtime.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Runtime {
    #[serde(rename = "path")]
    pub path: String,
}

/// The Git commit of an external component.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Commit {
    #[serde(rename = "ID")]
    pub id: String,
}

/// The firewall backend that the daemon programs.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FirewallInfo {
    pub driver: String,
}

/// The client section of `info`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClientInfo {
    pub debug: bool,
    pub version: String,
    pub context: String,
    pub plugins: Vec<ClientPlugin>,
    pub warnings: Option<Vec<String>>,
}

/// A plugin of the Docker CLI whose commands are built into Orca.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClientPlugin {
    pub name: String,
    pub version: String,
}

/// A node's membership in a swarm. `nodes`, `managers` and `cluster` are set only on a manager that can reach the
/// leader.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SwarmInfo {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    /// `inactive`, `active`, `locked` or `error`.
    pub local_node_state: String,
    /// Whether the node is an unlocked manager.
    pub control_available: bool,
    pub error: String,
    pub remote_managers: Option<Vec<PeerNode>>,
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: Option<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub managers: Option<usize>,
    #[serde(skip_serializing_if = "is_default")]
    pub cluster: Option<ClusterInfo>,
}

/// A manager that a node can connect to.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PeerNode {
    /// Only known on a manager.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub addr: String,
}
