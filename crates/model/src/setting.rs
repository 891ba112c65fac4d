//! The settings that a node can reject or discard.

macro_rules! settings {
    ($($variant:ident => $name:literal,)+) => {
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

settings! {
    ApparmorProfile => "apparmor profile",
    BindSource => "bind source",
    BlkioWeight => "blkio weight",
    BlockDevice => "block device",
    BlockIoLimit => "block I/O limit",
    Capability => "capability",
    CgroupParent => "cgroup_parent",
    Configs => "configs",
    Container => "container",
    ContainerLabel => "container label",
    ContainerName => "container name",
    CpuPeriod => "cpu_period",
    CpuQuota => "cpu_quota",
    CpuRt => "cpu_rt",
    CpuShares => "cpu_shares",
    Cpus => "cpus",
    Cpuset => "cpuset",
    CpusetMems => "cpuset_mems",
    Device => "device",
    DeviceBlkioWeight => "per-device blkio weight",
    DeviceCapabilities => "device capabilities",
    DeviceCgroupRule => "device cgroup rule",
    DeviceDriver => "device driver",
    DeviceOption => "device option",
    Dns => "dns",
    Domainname => "domainname",
    Expansion => "variable expansion",
    ExposedPort => "exposed port",
    ExtraHosts => "extra hosts",
    Gpus => "gpus",
    Group => "group",
    HealthCheckInterval => "health check interval",
    HealthCheckStartInterval => "health check start interval",
    HealthCheckStartPeriod => "health check start period",
    HealthCheckTimeout => "health check timeout",
    Hook => "hook",
    Hostname => "hostname",
    Image => "image",
    ImageMount => "image mount",
    ImageVolume => "VOLUME",
    InitProcess => "init process",
    Ipc => "ipc",
    Label => "label",
    LogOption => "log option",
    Memory => "memory",
    MemoryReservation => "memory reservation",
    MemorySwap => "memory_swap",
    MemorySwappiness => "memory_swappiness",
    MountTarget => "mount target",
    Network => "network",
    OomKillDisable => "oom_kill_disable",
    OomScoreAdj => "oom_score_adj",
    Owner => "owner",
    Pid => "pid",
    PidsLimit => "pids limit",
    Privileged => "privileged",
    Probe => "probe",
    PublishedAddress => "published address",
    PublishedPortProtocol => "published port protocol",
    PublishedPorts => "published ports",
    Relabel => "relabel",
    RestartPolicy => "restart policy",
    Routes => "routes",
    Runtime => "runtime",
    SeccompProfile => "seccomp profile",
    SecretVariable => "secret variable",
    Secrets => "secrets",
    SharedBindMount => "bind mount with shared propagation",
    ShmSize => "shm_size",
    StopSignal => "stop signal",
    Sysctl => "sysctl",
    TmpfsTarget => "tmpfs target",
    Ulimit => "ulimit",
    User => "user",
    Userns => "userns",
    UsernsRemap => "--userns-remap",
    Volume => "volume",
    VolumeTarget => "volume target",
    VolumesFrom => "volumes_from",
    WorkingDirectory => "working directory",
    WritableCgroups => "writable-cgroups",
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
