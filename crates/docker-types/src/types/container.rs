//! The objects inside the response of `GET /containers/{id}/json`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::is_default;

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
