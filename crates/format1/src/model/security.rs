//! Namespace modes and security options of a container.

use std::fmt;
use std::str::FromStr;

/// Whether a container gets a private namespace or shares the host's.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum NamespaceMode {
    /// A private namespace.
    #[default]
    Private,
    /// The host's namespace.
    Host,
}

/// The user namespace mode (`docker run --userns`).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum UsernsMode {
    /// A private namespace if the node remaps users.
    #[default]
    Private,
    /// The daemon's namespace.
    Host,
    /// The user of a rootless daemon has these IDs in the container, by default the same as on the host.
    KeepId { uid: Option<u32>, gid: Option<u32> },
}

/// The PID namespace mode (`docker run --pid`).
#[derive(Clone, Default, PartialEq, Eq)]
pub enum PidMode {
    /// A private namespace.
    #[default]
    Private,
    /// The host's namespace.
    Host,
    /// The namespace of another container on the node, given by name or id.
    Container(String),
}

/// The IPC namespace mode, which also determines `/dev/shm` (`docker run --ipc`).
#[derive(Clone, Default, PartialEq, Eq)]
pub enum IpcMode {
    /// A private namespace that other containers cannot join.
    #[default]
    Private,
    /// A private namespace without `/dev/shm`.
    None,
    /// A private namespace that other containers can join.
    Shareable,
    /// The host's namespace.
    Host,
    /// The namespace of another container on the node, given by name or id.
    Container(String),
}

/// The cgroup namespace mode (`docker run --cgroupns`).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum CgroupnsMode {
    /// A private namespace on cgroup v2, and the host's namespace on cgroup v1.
    #[default]
    Default,
    /// A private namespace.
    Private,
    /// The host's namespace.
    Host,
}

/// Whether a container is prepared for systemd as its init process (`--systemd`, as in Podman).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum SystemdMode {
    /// Only if the command is systemd. A node replaces this with [`Always`](Self::Always) once it has detected systemd.
    #[default]
    Detect,
    Never,
    Always,
}

/// Security settings other than capabilities (`docker run --security-opt`).
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    pub seccomp: SeccompProfile,
    /// Set `no_new_privs` (`PR_SET_NO_NEW_PRIVS` in prctl(2)).
    pub no_new_privileges: bool,
    /// The name of an AppArmor profile loaded on the node, or `unconfined`.
    pub apparmor: Option<String>,
    /// SELinux labels: `disable`, or one of `user:`, `role:`, `type:`, `filetype:` and `level:` followed by a value.
    pub labels: Vec<String>,
    /// Disable the masked and read-only paths under `/proc` and `/sys`.
    pub systempaths_unconfined: bool,
    /// Let the container create child cgroups, as systemd and nested container engines do (cgroup v2).
    pub writable_cgroups: bool,
    /// Replaces `MASKED_PATHS`, even in a privileged container.
    pub masked_paths: Option<Vec<String>>,
    /// Replaces `READ_ONLY_PATHS`, even in a privileged container.
    pub read_only_paths: Option<Vec<String>>,
}

/// The seccomp profile of a container.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum SeccompProfile {
    /// Docker's default profile.
    #[default]
    Default,
    /// No seccomp filter.
    Unconfined,
    /// A custom profile, as JSON in Docker's format.
    Custom(String),
}

/// The error returned for an unknown namespace mode.
#[derive(Clone, PartialEq, Eq)]
pub struct UnknownMode {
    /// A description of the accepted values.
    pub expected: &'static str,
}

/// Returns `NAME` from `container:NAME`.
fn container(text: &str) -> Option<String> {
    text.strip_prefix("container:").filter(|name| !name.is_empty()).map(str::to_owned)
}

impl FromStr for UsernsMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "" | "private" => Ok(Self::Private),
            "host" => Ok(Self::Host),
            "keep-id" => Ok(Self::KeepId { uid: None, gid: None }),
            _ => keep_id(text).ok_or(UnknownMode { expected: "host, keep-id or keep-id:uid=UID,gid=GID" }),
        }
    }
}

/// Parses `keep-id:OPTIONS` (podman-run(1)).
fn keep_id(text: &str) -> Option<UsernsMode> {
    let mut uid = None;
    let mut gid = None;
    for option in text.strip_prefix("keep-id:")?.split(',') {
        let (key, value) = option.split_once('=')?;
        let id = value.parse::<u32>().ok().filter(|id| *id <= crate::model::user::MAX_ID)?;
        match key {
            "uid" => uid = Some(id),
            "gid" => gid = Some(id),
            _ => return None,
        }
    }
    Some(UsernsMode::KeepId { uid, gid })
}

impl FromStr for PidMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "" | "private" => Ok(Self::Private),
            "host" => Ok(Self::Host),
            _ => container(text).map(Self::Container).ok_or(UnknownMode { expected: "host or container:NAME" }),
        }
    }
}

impl FromStr for IpcMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "" | "private" => Ok(Self::Private),
            "none" => Ok(Self::None),
            "shareable" => Ok(Self::Shareable),
            "host" => Ok(Self::Host),
            _ => container(text)
                .map(Self::Container)
                .ok_or(UnknownMode { expected: "none, private, shareable, host or container:NAME" }),
        }
    }
}

/// Formats the mode as `docker inspect` does.
impl fmt::Display for UsernsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => Ok(()),
            Self::Host => f.write_str("host"),
            Self::KeepId { uid: None, gid: None } => f.write_str("keep-id"),
            Self::KeepId { uid: Some(uid), gid: None } => write!(f, "keep-id:uid={uid}"),
            Self::KeepId { uid: None, gid: Some(gid) } => write!(f, "keep-id:gid={gid}"),
            Self::KeepId { uid: Some(uid), gid: Some(gid) } => write!(f, "keep-id:uid={uid},gid={gid}"),
        }
    }
}

/// Formats the mode as `docker inspect` does.
impl fmt::Display for PidMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => Ok(()),
            Self::Host => f.write_str("host"),
            Self::Container(name) => write!(f, "container:{name}"),
        }
    }
}

/// Formats the mode as `docker inspect` does.
impl fmt::Display for IpcMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str("private"),
            Self::None => f.write_str("none"),
            Self::Shareable => f.write_str("shareable"),
            Self::Host => f.write_str("host"),
            Self::Container(name) => write!(f, "container:{name}"),
        }
    }
}
