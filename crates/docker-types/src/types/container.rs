//! The response of `GET /containers/{id}/json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Empty, HostConfig, NetworkSettings, is_default};

/// A container's state and configuration. Times are in RFC 3339 format.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerInspect {
    pub id: String,
    pub created: String,
    /// The program that the container runs.
    pub path: String,
    pub args: Vec<String>,
    pub state: ContainerState,
    /// The image ID. The reference that the user gave is in [`ContainerConfig::image`].
    pub image: String,
    pub resolv_conf_path: String,
    pub hostname_path: String,
    pub hosts_path: String,
    pub log_path: String,
    /// The container name with a leading slash.
    pub name: String,
    pub restart_count: u32,
    pub driver: String,
    pub platform: String,
    pub mount_label: String,
    pub process_label: String,
    pub app_armor_profile: String,
    #[serde(rename = "ExecIDs")]
    pub exec_ids: Option<Vec<String>>,
    pub host_config: HostConfig,
    pub graph_driver: DriverData,
    /// The size of the writable layer in bytes, if sizes were requested.
    #[serde(skip_serializing_if = "is_default")]
    pub size_rw: Option<u64>,
    /// The size of all layers in bytes, if sizes were requested.
    #[serde(skip_serializing_if = "is_default")]
    pub size_root_fs: Option<u64>,
    pub mounts: Vec<MountPoint>,
    pub config: ContainerConfig,
    pub network_settings: NetworkSettings,
}

/// The state of a container's main process. A time that is not set is `0001-01-01T00:00:00Z`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerState {
    pub status: String,
    /// Also true while the container is paused or restarting.
    pub running: bool,
    pub paused: bool,
    pub restarting: bool,
    #[serde(rename = "OOMKilled")]
    pub oom_killed: bool,
    pub dead: bool,
    pub pid: u32,
    pub exit_code: i32,
    pub error: String,
    pub started_at: String,
    pub finished_at: String,
    #[serde(skip_serializing_if = "is_default")]
    pub health: Option<Health>,
}

/// The health status of a container and its most recent health checks.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Health {
    pub status: String,
    pub failing_streak: u32,
    pub log: Vec<HealthcheckResult>,
}

/// One run of a health check.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthcheckResult {
    pub start: String,
    pub end: String,
    pub exit_code: i32,
    pub output: String,
}

/// The storage driver of a container or image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DriverData {
    pub data: Option<OverlayDirs>,
    pub name: String,
}

/// The host directories of a container's overlay filesystem.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct OverlayDirs {
    /// The image layers, separated by colons.
    pub lower_dir: String,
    pub merged_dir: String,
    pub upper_dir: String,
    pub work_dir: String,
}

/// A mount of a container, with its source resolved to a host path.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MountPoint {
    #[serde(rename = "Type")]
    pub kind: String,
    /// Set for volumes only.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    pub source: String,
    pub destination: String,
    /// Set for volumes only.
    #[serde(skip_serializing_if = "is_default")]
    pub driver: Option<String>,
    /// The options in `-v` syntax, such as `ro,z`.
    pub mode: String,
    #[serde(rename = "RW")]
    pub rw: bool,
    pub propagation: String,
}

/// The host-independent settings of a container, merged with those of its image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Option<Vec<String>>,
    pub cmd: Option<Inheritable<Vec<String>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: Option<Inheritable<HealthConfig>>,
    pub image: String,
    /// The paths of anonymous volumes. The image's entries are copied unchanged.
    pub volumes: Option<Map<String, Value>>,
    pub working_dir: String,
    pub entrypoint: Option<Inheritable<Vec<String>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub network_disabled: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub mac_address: String,
    /// Copied unchanged from the image config.
    pub on_build: Value,
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: String,
    /// The stop timeout in seconds, or -1 to wait indefinitely.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_timeout: Option<i64>,
}

/// A setting that a container either defines or inherits from its image.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Inheritable<T> {
    Own(T),
    /// Copied unchanged from the image config, which may contain any JSON.
    Inherited(Value),
}

/// A health check definition. Durations are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthConfig {
    /// `NONE`, `CMD` followed by the arguments, or `CMD-SHELL` followed by a command line.
    #[serde(skip_serializing_if = "is_default")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub interval: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub start_period: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub start_interval: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Option<u32>,
}
