//! The template from which a service's tasks are created.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Driver, HealthConfig, Mount, Platform, ResourceObject, Ulimit, is_default};

/// The template for a service's tasks: their container, resources, restart policy, placement and networks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskSpec {
    pub container_spec: ContainerSpec,
    #[serde(skip_serializing_if = "is_default")]
    pub resources: ResourceRequirements,
    pub restart_policy: TaskRestartPolicy,
    #[serde(skip_serializing_if = "is_default")]
    pub placement: Placement,
    #[serde(skip_serializing_if = "is_default")]
    pub networks: Vec<NetworkAttachmentConfig>,
    #[serde(skip_serializing_if = "is_default")]
    pub log_driver: Option<Driver>,
    /// A counter that triggers an update even if nothing else changed.
    pub force_update: u64,
    pub runtime: String,
}

/// The container of a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerSpec {
    #[serde(skip_serializing_if = "is_default")]
    pub image: String,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// Overrides the image's entrypoint.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Vec<String>,
    /// Overrides the image's command.
    #[serde(skip_serializing_if = "is_default")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: String,
    #[serde(skip_serializing_if = "is_default")]
    pub env: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub dir: String,
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    #[serde(skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub privileges: Privileges,
    #[serde(rename = "TTY", skip_serializing_if = "is_default")]
    pub tty: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub open_stdin: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub read_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_signal: String,
    /// The time between the stop signal and SIGKILL, in nanoseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub stop_grace_period: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: HealthConfig,
    /// Lines in `hosts(5)` format.
    #[serde(skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
    #[serde(rename = "DNSConfig", skip_serializing_if = "is_default")]
    pub dns_config: DnsConfig,
    #[serde(skip_serializing_if = "is_default")]
    pub secrets: Vec<SecretReference>,
    #[serde(skip_serializing_if = "is_default")]
    pub configs: Vec<ConfigFileReference>,
    #[serde(skip_serializing_if = "is_default")]
    pub init: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub sysctls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub capability_add: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub capability_drop: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: Vec<Ulimit>,
    #[serde(skip_serializing_if = "is_default")]
    pub oom_score_adj: Option<i32>,
    pub isolation: String,
}

/// Settings for `resolv.conf(5)`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub nameservers: Vec<model::NameServer>,
    #[serde(skip_serializing_if = "is_default")]
    pub search: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub options: Vec<String>,
}

/// A secret that is mounted in a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretReference {
    pub file: FileTarget,
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    pub secret_name: String,
}

/// A config that is mounted in a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigFileReference {
    pub file: FileTarget,
    #[serde(rename = "ConfigID")]
    pub config_id: String,
    pub config_name: String,
}

/// The path, owner and permissions of a secret or config in a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileTarget {
    pub name: String,
    #[serde(rename = "UID")]
    pub uid: String,
    #[serde(rename = "GID")]
    pub gid: String,
    pub mode: u32,
}

/// The resources that a task may use and those that the scheduler reserves for it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ResourceRequirements {
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limit,
    #[serde(skip_serializing_if = "is_default")]
    pub reservations: ResourceObject,
    /// The swap in addition to the memory limit, or -1 for unlimited swap.
    #[serde(skip_serializing_if = "is_default")]
    pub swap_bytes: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub memory_swappiness: Option<i64>,
}

/// The maximum resources that a task may use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Limit {
    #[serde(rename = "NanoCPUs", skip_serializing_if = "is_default")]
    pub nano_cpus: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub pids: Option<i64>,
}

/// The policy for replacing a task after it exits. Durations are in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskRestartPolicy {
    pub condition: String,
    #[serde(skip_serializing_if = "is_default")]
    pub delay: Option<u64>,
    /// Zero means unlimited.
    pub max_attempts: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub window: Option<u64>,
}

/// The rules for choosing a task's node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Placement {
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub preferences: Vec<PlacementPreference>,
    /// The maximum number of replicas per node. Zero means unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_replicas: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub platforms: Vec<Platform>,
}

/// A soft placement rule. Unlike a constraint, a preference never excludes a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlacementPreference {
    pub spread: SpreadOver,
}

/// Spreads tasks evenly over the values of a node attribute.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SpreadOver {
    pub spread_descriptor: String,
}

/// A network that tasks are attached to.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NetworkAttachmentConfig {
    #[serde(skip_serializing_if = "is_default")]
    pub target: String,
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub driver_opts: BTreeMap<String, String>,
}

/// The security options of a task's container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Privileges {
    /// Only used on Windows.
    #[serde(skip_serializing_if = "is_default")]
    pub credential_spec: BTreeMap<String, String>,
    #[serde(rename = "SELinuxContext", skip_serializing_if = "is_default")]
    pub selinux_context: SelinuxContext,
    #[serde(skip_serializing_if = "is_default")]
    pub seccomp: SeccompOptions,
    #[serde(skip_serializing_if = "is_default")]
    pub app_armor: AppArmorOptions,
    pub no_new_privileges: bool,
}

/// The SELinux label of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SelinuxContext {
    pub disable: bool,
    pub user: String,
    pub role: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub level: String,
}

/// The seccomp profile of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SeccompOptions {
    /// `default`, `unconfined` or `custom`.
    pub mode: String,
    /// The JSON of a custom profile, Base64-encoded.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: String,
}

/// The AppArmor confinement of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AppArmorOptions {
    /// `default` or `disabled`.
    pub mode: String,
}
