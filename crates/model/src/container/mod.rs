//! Container specs: the part of a service spec that an agent executes.

pub mod api_socket;
pub mod capability;
pub mod cgroup;
pub mod compose_label;
pub mod confinement;
mod device;
mod health;
mod logging;
mod mount;
mod probe;
mod resources;
mod scratch;
mod security;
mod setting;
pub mod start_failure;
pub mod sysctl;
mod templating;
pub mod user;
mod validation;
pub mod variables;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::changed_keys::{ComposeKey, changed_keys, compose_keys};
use crate::{ConfigId, DnsConfig, NameServer, SecretId};
pub use device::*;
pub use health::*;
pub use logging::*;
pub use mount::*;
pub use probe::*;
pub use resources::*;
pub use security::*;
pub use setting::*;
pub use templating::*;
pub use validation::{ULIMITS, mount_target_violation};

/// The configuration of one container. `None` and empty values fall back to the image's setting or Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerSpec {
    /// The image reference as the user wrote it.
    pub image: String,
    /// Overrides the image's entrypoint and discards the image's command. An empty list clears the entrypoint.
    pub entrypoint: Option<Vec<String>>,
    /// Overrides the image's command. An empty list clears the command.
    pub command: Option<Vec<String>>,
    /// Environment variables, merged over those of the image.
    pub env: BTreeMap<String, String>,
    /// Names of the image's environment variables to unset.
    pub unset_env: Vec<String>,
    /// Replace `$(NAME)` in `env`, `entrypoint` and `command` at each start. See [`crate::variables`].
    pub expand: bool,
    /// Working directory inside the container.
    pub working_dir: Option<String>,
    /// The user to run as: `USER[:GROUP]`, by name or id.
    pub user: Option<String>,
    /// Supplementary groups, by name or id.
    pub group_add: Vec<String>,
    /// A supplementary group that also gets access to the container's volumes, secrets and configs.
    pub fs_group: Option<u32>,
    /// Refuse to start if the user resolves to root.
    pub non_root: bool,
    /// Empty the writable layer at each start.
    pub fresh_root: bool,
    /// The hostname. Defaults to the short container id.
    pub hostname: Option<String>,
    /// NIS domain name.
    pub domainname: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// OCI annotations.
    pub annotations: BTreeMap<String, String>,
    /// Allocate a pseudo-terminal.
    pub tty: bool,
    /// Keep standard input open.
    pub open_stdin: bool,
    /// The signal that stops the container, such as `SIGTERM`. Defaults to the image's stop signal, or else `SIGTERM`.
    pub stop_signal: Option<String>,
    /// The time between the stop signal and `SIGKILL`. Docker's default is 10 s.
    pub stop_grace_period: Option<Duration>,
    /// Mount the root filesystem read-only.
    pub read_only: bool,
    /// Grant all capabilities and devices, and disable confinement.
    pub privileged: bool,
    /// Capabilities to add to Docker's 14 defaults. `ALL` adds every capability.
    pub cap_add: Vec<String>,
    /// Capabilities to drop. `ALL` drops every capability.
    pub cap_drop: Vec<String>,
    /// Seccomp, AppArmor, SELinux and privilege settings.
    pub security: SecurityOptions,
    /// Volume, bind and tmpfs mounts.
    pub mounts: Vec<Mount>,
    /// Secrets to mount as files, by default at `/run/secrets/NAME`, or to set as [variables](SecretFile::variable).
    pub secrets: Vec<SecretFile>,
    /// Configs to mount as files, by default at `/NAME`.
    pub configs: Vec<ConfigFile>,
    /// The health check. `None` uses the image's health check.
    pub healthcheck: Option<Healthcheck>,
    /// The startup, readiness and liveness probes. If there are any, no health check runs.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub probes: crate::Probes,
    /// Additional entries for `/etc/hosts`.
    pub extra_hosts: Vec<HostEntry>,
    /// Upstream DNS servers for external names. Empty uses the host's DNS servers.
    pub dns: Vec<NameServer>,
    /// DNS search domains.
    pub dns_search: Vec<String>,
    /// resolv.conf(5) options.
    pub dns_options: Vec<String>,
    /// Namespaced kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// Resource limits of the process, keyed by lowercase name without the `RLIMIT_` prefix.
    pub ulimits: BTreeMap<String, Ulimit>,
    /// The size of `/dev/shm` in bytes. Docker's default is 64 MiB.
    pub shm_size: Option<u64>,
    /// Host devices to expose in the container.
    pub devices: Vec<Device>,
    /// Requests for GPUs and CDI devices, which the node selects and prepares.
    pub device_requests: Vec<DeviceRequest>,
    /// Limits and reservations.
    pub resources: Resources,
    /// Additional device cgroup rules, such as `c 189:* rwm`.
    pub device_cgroup_rules: Vec<String>,
    /// The PID namespace mode.
    pub pid: PidMode,
    /// The IPC namespace mode.
    pub ipc: IpcMode,
    /// The UTS (hostname) namespace mode.
    pub uts: NamespaceMode,
    /// The user namespace mode. `Private` applies the node's user remapping.
    pub userns: UsernsMode,
    /// The cgroup namespace mode.
    pub cgroupns: CgroupnsMode,
    /// The parent cgroup. A path without a leading slash is relative to the node's cgroup.
    pub cgroup_parent: Option<String>,
    /// The name of the OCI runtime. `None` uses the node's default runtime.
    pub runtime: Option<String>,
    /// Adjustment of the OOM killer's score, -1000 to 1000.
    pub oom_score_adj: Option<i32>,
    /// The restart policy, applied when the process exits.
    pub restart: RestartPolicy,
    /// The logging driver and its options.
    pub log: LogConfig,
    /// Ports to expose in addition to those of the image, as `PORT/PROTOCOL`.
    pub exposed: Vec<String>,
    /// Run the command under an init process that forwards signals and reaps zombies.
    pub init: bool,
    /// Whether the container gets the cgroups, mounts and stop signal that systemd needs.
    pub systemd: SystemdMode,
    /// Hooks that run in order after the container's process starts. The container counts as started once all of them
    /// succeed.
    pub post_start: Vec<Hook>,
    /// Hooks that run in order before the stop signal is sent.
    pub pre_stop: Vec<Hook>,
}

/// The Compose keys of a container, in the order in which changes are listed.
const KEYS: &[ComposeKey<ContainerSpec>] = compose_keys!(ContainerSpec {
    image, entrypoint, command, env & unset_env: "environment", working_dir, user, group_add, hostname,
    fs_group: "x-orca-fs-group", non_root: "x-orca-non-root", expand: "x-orca-expand", fresh_root: "x-orca-fresh-root",
    domainname, annotations, tty, open_stdin: "stdin_open", stop_signal, stop_grace_period, read_only,
    privileged, cap_add, cap_drop, security: "security_opt", mounts: "volumes", secrets, configs,
    healthcheck, probes: "x-orca-probes", extra_hosts, dns, dns_search, dns_options: "dns_opt",
    sysctls, ulimits, shm_size, devices & device_requests, resources: "deploy.resources", device_cgroup_rules,
    pid, ipc, uts, userns: "userns_mode", cgroupns: "cgroup", cgroup_parent, runtime, oom_score_adj,
    restart: "deploy.restart_policy", log: "logging", exposed: "expose", init, systemd: "x-orca-systemd",
    post_start, pre_stop;
    labels
});

impl ContainerSpec {
    /// Returns the Compose key of the field called `field`. Of two fields that share a key, only the first has it.
    pub fn compose_key(field: &str) -> Option<&'static str> {
        KEYS.iter().find(|it| it.field == field).map(|it| it.key)
    }

    /// Copies the settings that Docker's API lacks and that hold for every container which runs for a service, such as
    /// a `pre_start` hook or a replica that another tool has recreated.
    pub fn inherit_extensions(&mut self, service: &Self) {
        self.secrets.clone_from(&service.secrets);
        self.configs.clone_from(&service.configs);
        self.expand = service.expand;
        self.fs_group = service.fs_group;
        self.non_root = service.non_root;
        self.fresh_root = service.fresh_root;
    }

    /// Returns the Compose keys whose values differ in `after`, for `plan` to show.
    pub(crate) fn changed_keys(&self, after: &Self) -> Vec<&'static str> {
        // Compose's own labels change whenever anything else changes, so they are ignored.
        let labels = |spec: &ContainerSpec| {
            let labels = spec.labels.clone().into_iter();
            labels.filter(|(key, _)| !key.starts_with(crate::compose_label::PREFIX)).collect::<BTreeMap<_, _>>()
        };

        let mut words = changed_keys(KEYS, self, after);
        words.extend((labels(self) != labels(after)).then_some("labels"));
        words
    }

    /// Returns the container's DNS settings. Each list that it leaves empty is taken from `defaults`.
    pub fn dns_config(&self, defaults: &DnsConfig) -> DnsConfig {
        fn or<T: Clone>(own: &[T], default: &[T]) -> Vec<T> {
            Vec::from(if own.is_empty() { default } else { own })
        }
        DnsConfig {
            servers: or(&self.dns, &defaults.servers),
            search: or(&self.dns_search, &defaults.search),
            options: or(&self.dns_options, &defaults.options),
        }
    }

    /// Returns whether the container belongs to a task of a swarm service. Only those end when they are unhealthy.
    pub fn is_swarm_task(&self) -> bool {
        self.restart.ends_unhealthy
    }

    /// Returns the time between the stop signal and `SIGKILL`.
    pub fn stop_grace(&self) -> Duration {
        self.stop_grace_period.unwrap_or(Duration::from_secs(10))
    }
}

/// The client-side options used to create a container: the attached streams and the container id file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttachConfig {
    /// Whether the client attached standard input.
    pub stdin: bool,
    /// Whether the client attached standard output.
    pub stdout: bool,
    /// Whether the client attached standard error.
    pub stderr: bool,
    /// The `--cidfile` path as the user wrote it. Empty if not set.
    pub id_file: String,
    /// Docker's `StdinOnce`. Defaults to `stdin`.
    pub stdin_once: Option<bool>,
    /// Settings as an Engine API client spelled them, in JSON. They are only shown by `inspect`, and contain no
    /// environment values. Empty for other clients.
    pub verbatim: String,
    /// The initial height of the terminal, or 0 if unknown.
    pub rows: u32,
    /// The initial width of the terminal, or 0 if unknown.
    pub columns: u32,
}

impl AttachConfig {
    /// Returns whether the container's stdin is closed when an attached client disconnects (Docker's `StdinOnce`). With
    /// a TTY it stays open, so that the user can reattach.
    pub fn stdin_once(&self, spec: &ContainerSpec) -> bool {
        self.stdin_once.unwrap_or(self.stdin) && !spec.tty
    }
}

/// A lifecycle hook: a command that runs in the container after it starts or before it stops.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hook {
    /// The command and its arguments. It is empty if `builtin` is set.
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub builtin: Option<BuiltinHook>,
    /// The user to run as: `USER[:GROUP]`. Defaults to the container's user.
    pub user: Option<String>,
    /// Run the hook with all capabilities.
    pub privileged: bool,
    /// The working directory. Defaults to that of the container.
    pub working_dir: Option<String>,
    /// Environment variables, merged over those of the container.
    pub env: BTreeMap<String, String>,
}

/// A hook that the node performs itself, so that the image needs no program for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BuiltinHook {
    Sleep(Duration),
    /// A request to the container, with the reach of a probe.
    Http(crate::HttpProbe),
}

impl BuiltinHook {
    /// The key of [`Self::Sleep`] in a Compose file's hook.
    pub const SLEEP_ATTRIBUTE: &str = "x-orca-sleep";
    /// The key of [`Self::Http`].
    pub const HTTP_ATTRIBUTE: &str = "x-orca-http";

    /// Returns the hook's key in a Compose file.
    pub fn attribute(&self) -> &'static str {
        match self {
            Self::Sleep(_) => Self::SLEEP_ATTRIBUTE,
            Self::Http(_) => Self::HTTP_ATTRIBUTE,
        }
    }

    /// Checks the hook's values.
    ///
    /// # Errors
    /// Returns the first broken rule, which quotes no value.
    pub fn validate(&self) -> Result<(), &'static str> {
        match self {
            Self::Sleep(_) => Ok(()),
            Self::Http(http) => crate::ProbeTest::Http(http.clone()).validate(),
        }
    }
}

/// An entry in `/etc/hosts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostEntry {
    pub host: String,
    /// An IP address, or `host-gateway` for the address at which containers reach the node.
    pub address: HostAddress,
}

/// The address of an extra `/etc/hosts` entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostAddress {
    Ip(IpAddr),
    /// The address at which containers reach their node.
    HostGateway,
}

/// A process resource limit (getrlimit(2)). -1 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// The limit that the kernel enforces.
    pub soft: i64,
    /// The ceiling to which the process may raise the soft limit.
    pub hard: i64,
}

impl Ulimit {
    /// Returns the soft and hard limits as the kernel takes them, where `u64::MAX` means unlimited.
    pub fn bounds(&self) -> (u64, u64) {
        let bound = |value: i64| u64::try_from(value).unwrap_or(u64::MAX);
        (bound(self.soft), bound(self.hard))
    }
}

/// A secret mounted as an in-memory file, or set as an environment variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretFile {
    /// The secret's name in the store, including the project prefix.
    pub secret: String,
    /// The secret's id, which the manager resolves when the service is created or updated.
    pub id: Option<SecretId>,
    /// Whether the content is a template. The manager sets this when it resolves `id`.
    #[serde(default)]
    pub template: bool,
    pub file: FileTarget,
}

/// A config mounted as a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// The config's name in the store, including the project prefix.
    pub config: String,
    /// The config's id, which the manager resolves when the service is created or updated.
    pub id: Option<ConfigId>,
    /// Whether the content is a template. The manager sets this when it resolves `id`.
    #[serde(default)]
    pub template: bool,
    pub file: FileTarget,
}

/// The path, owner and mode of a secret or config file in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTarget {
    /// Absolute path in the container, or `env:NAME` for a secret that sets a variable.
    pub path: String,
    /// The owner: a uid, or a name in the image's `/etc/passwd`.
    pub uid: String,
    /// The group: a gid, or a name in the image's `/etc/group`.
    pub gid: String,
    /// Permission bits.
    pub mode: u32,
}
