//! The settings that a node can reject or discard.

macro_rules! settings {
    ($($variant:ident => $name:literal in $keys:expr,)+) => {
        /// The setting that an error or a warning is about. Clients use it to point at the user's input.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Setting {
            $($variant,)+
        }

        impl Setting {
            /// Returns the setting's name in messages and in the API.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns the keys of a Compose service that can hold the setting.
            pub fn compose_keys(self) -> &'static [&'static str] {
                match self {
                    $(Self::$variant => &$keys,)+
                }
            }

            /// Parses a [`name`](Self::name). Returns `None` for a setting that only a later release knows.
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

const DEVICE_REQUESTS: [&str; 3] = ["gpus", "deploy.resources.reservations.devices", "devices"];

settings! {
    ApparmorProfile => "apparmor profile" in ["security_opt"],
    BindSource => "bind source" in ["volumes", "secrets", "configs"],
    BlkioWeight => "blkio weight" in ["blkio_config.weight"],
    BlockDevice => "block device" in ["blkio_config"],
    BlockIoLimit => "block I/O limit" in ["blkio_config"],
    Capability => "capability" in ["cap_add", "cap_drop"],
    CgroupParent => "cgroup_parent" in ["cgroup_parent"],
    Configs => "configs" in ["configs"],
    Container => "container" in ["pid", "ipc"],
    ContainerLabel => "container label" in ["labels"],
    ContainerName => "container name" in ["container_name"],
    CpuPeriod => "cpu_period" in ["cpu_period"],
    CpuQuota => "cpu_quota" in ["cpu_quota"],
    CpuRt => "cpu_rt" in ["cpu_rt_runtime", "cpu_rt_period"],
    CpuShares => "cpu_shares" in ["cpu_shares"],
    Cpus => "cpus" in ["cpus", "deploy.resources.limits.cpus"],
    Cpuset => "cpuset" in ["cpuset"],
    CpusetMems => "cpuset_mems" in [],
    Device => "device" in ["devices"],
    DeviceBlkioWeight => "per-device blkio weight" in ["blkio_config.weight_device"],
    DeviceCapabilities => "device capabilities" in DEVICE_REQUESTS,
    DeviceCgroupRule => "device cgroup rule" in ["device_cgroup_rules"],
    DeviceDriver => "device driver" in DEVICE_REQUESTS,
    DeviceOption => "device option" in DEVICE_REQUESTS,
    Dns => "dns" in ["dns"],
    Domainname => "domainname" in ["domainname"],
    Expansion => "variable expansion" in ["x-orca-expand"],
    ExposedPort => "exposed port" in ["expose"],
    ExtraHosts => "extra hosts" in ["extra_hosts"],
    Gpus => "gpus" in DEVICE_REQUESTS,
    Group => "group" in ["group_add", "user", "x-orca-fs-group"],
    HealthCheckInterval => "health check interval" in ["healthcheck.interval"],
    HealthCheckStartInterval => "health check start interval" in ["healthcheck.start_interval"],
    HealthCheckStartPeriod => "health check start period" in ["healthcheck.start_period"],
    HealthCheckTimeout => "health check timeout" in ["healthcheck.timeout"],
    Hook => "hook" in ["pre_stop", "post_start"],
    Hostname => "hostname" in ["hostname"],
    Image => "image" in ["image", "build"],
    ImageMount => "image mount" in ["volumes"],
    ImageVolume => "VOLUME" in ["image", "build"],
    InitProcess => "init process" in ["entrypoint", "command"],
    Ipc => "ipc" in ["ipc"],
    Label => "label" in ["security_opt"],
    LogOption => "log option" in ["logging.options"],
    Memory => "memory" in ["mem_limit", "deploy.resources.limits.memory"],
    MemoryReservation => "memory reservation" in ["mem_reservation", "deploy.resources.reservations.memory"],
    MemorySwap => "memory_swap" in ["memswap_limit"],
    MemorySwappiness => "memory_swappiness" in ["mem_swappiness"],
    MountTarget => "mount target" in ["volumes", "secrets", "configs"],
    Network => "network" in ["network_mode"],
    OomKillDisable => "oom_kill_disable" in ["oom_kill_disable"],
    OomScoreAdj => "oom_score_adj" in ["oom_score_adj"],
    Owner => "owner" in ["secrets", "configs"],
    Pid => "pid" in ["pid"],
    PidsLimit => "pids limit" in ["pids_limit", "deploy.resources.limits.pids"],
    Privileged => "privileged" in ["privileged"],
    Probe => "probe" in [crate::PROBES_ATTRIBUTE],
    PublishedAddress => "published address" in ["ports"],
    PublishedPortProtocol => "published port protocol" in ["ports"],
    PublishedPorts => "published ports" in ["ports"],
    Relabel => "relabel" in ["volumes", "secrets", "configs"],
    RestartPolicy => "restart policy" in ["restart", "deploy.restart_policy"],
    Routes => "routes" in ["x-orca-routes"],
    Runtime => "runtime" in ["runtime"],
    SeccompProfile => "seccomp profile" in ["security_opt"],
    SecretVariable => "secret variable" in ["x-orca-secret-environment"],
    Secrets => "secrets" in ["secrets"],
    SharedBindMount => "bind mount with shared propagation" in ["volumes"],
    ShmSize => "shm_size" in ["shm_size"],
    StopSignal => "stop signal" in ["stop_signal"],
    Sysctl => "sysctl" in ["sysctls"],
    TmpfsTarget => "tmpfs target" in ["tmpfs"],
    Ulimit => "ulimit" in ["ulimits"],
    User => "user" in ["user"],
    Userns => "userns" in ["userns_mode"],
    UsernsRemap => "--userns-remap" in [],
    Volume => "volume" in ["volumes"],
    VolumeTarget => "volume target" in ["volumes"],
    VolumesFrom => "volumes_from" in ["volumes_from"],
    WorkingDirectory => "working directory" in ["working_dir"],
    WritableCgroups => "writable-cgroups" in ["security_opt"],
}

impl std::fmt::Display for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A setting whose value cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingError {
    /// The invalid setting.
    pub setting: Setting,
    /// The value, or the invalid entry if the setting is a list.
    pub value: String,
    /// Why the value is invalid.
    pub reason: String,
}

impl SettingError {
    /// Creates an error about the `value` of `setting`.
    pub fn new(setting: Setting, value: impl std::fmt::Display, reason: impl Into<String>) -> Self {
        Self { setting, value: value.to_string(), reason: reason.into() }
    }
}

impl std::fmt::Display for SettingError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { setting, value, reason } = self;
        match setting {
            Setting::Capability => write!(f, "capability {value}: {reason}"),
            Setting::LogOption => f.write_str(reason),
            Setting::StopSignal => write!(f, "invalid signal {value:?}: {reason}"),
            _ => write!(f, "invalid {setting} {value:?}: {reason}"),
        }
    }
}

impl std::error::Error for SettingError {}
