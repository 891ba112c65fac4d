//! Namespace modes and security options of a container.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Whether a container gets a private namespace or shares the host's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NamespaceMode {
    /// A private namespace.
    #[default]
    Private,
    /// The host's namespace.
    Host,
}

/// The user namespace mode (`docker run --userns`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SystemdMode {
    /// Only if the command is systemd. A node replaces this with [`Always`](Self::Always) once it has detected systemd.
    #[default]
    Detect,
    Never,
    Always,
}

/// Paths that are masked in unprivileged containers.
pub const MASKED_PATHS: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
/// Paths that are read-only in unprivileged containers.
pub const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Security settings other than capabilities (`docker run --security-opt`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
    /// Replaces [`MASKED_PATHS`], even in a privileged container.
    pub masked_paths: Option<Vec<String>>,
    /// Replaces [`READ_ONLY_PATHS`], even in a privileged container.
    pub read_only_paths: Option<Vec<String>>,
}

/// The seccomp profile of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownMode {
    /// A description of the accepted values.
    pub expected: &'static str,
}

impl fmt::Display for UnknownMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {}", self.expected)
    }
}

impl std::error::Error for UnknownMode {}

/// Returns `NAME` from `container:NAME`.
fn container(text: &str) -> Option<String> {
    text.strip_prefix("container:").filter(|name| !name.is_empty()).map(str::to_owned)
}

impl FromStr for NamespaceMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "" | "private" => Ok(Self::Private),
            "host" => Ok(Self::Host),
            _ => Err(UnknownMode { expected: "host" }),
        }
    }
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
        let id = value.parse::<u32>().ok().filter(|id| *id <= crate::user::MAX_ID)?;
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

impl FromStr for CgroupnsMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text {
            "" => Ok(Self::Default),
            "private" => Ok(Self::Private),
            "host" => Ok(Self::Host),
            _ => Err(UnknownMode { expected: "private or host" }),
        }
    }
}

impl FromStr for SystemdMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        match text.to_ascii_lowercase().as_str() {
            "" | "true" => Ok(Self::Detect),
            "false" => Ok(Self::Never),
            "always" => Ok(Self::Always),
            _ => Err(UnknownMode { expected: "true, false or always" }),
        }
    }
}

/// Formats the mode as `docker inspect` does.
impl fmt::Display for NamespaceMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Private => "",
            Self::Host => "host",
        })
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

/// Formats the mode as `docker inspect` does.
impl fmt::Display for CgroupnsMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "",
            Self::Private => "private",
            Self::Host => "host",
        })
    }
}

/// An invalid `--security-opt` value. `E` is the error of the function that reads seccomp profiles.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecurityOptionError<E> {
    #[error("expected a profile file, builtin or unconfined")]
    MissingProfile,
    #[error("{0}")]
    ReadProfile(E),
    #[error("expected label=disable, or label=KEY:VALUE where KEY is user, role, type, filetype or level")]
    Label,
    #[error("credential specs are only supported on Windows")]
    CredentialSpec,
    #[error(
        "expected apparmor=PROFILE, label=…, no-new-privileges, seccomp=PROFILE, \
         systempaths=unconfined or writable-cgroups=true"
    )]
    Unknown,
}

impl SecurityOptions {
    /// Parses and applies one `--security-opt` value in Docker's syntax. `read` loads a seccomp profile from a path.
    ///
    /// # Errors
    /// Fails if the option is unknown, its value is invalid, or `read` fails.
    pub fn add<E>(
        &mut self,
        option: &str,
        read: impl FnOnce(&str) -> Result<String, E>,
    ) -> Result<(), SecurityOptionError<E>> {
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", "") => self.no_new_privileges = true,
            ("no-new-privileges", value) => {
                self.no_new_privileges = crate::parse_go_bool(value).ok_or(SecurityOptionError::Unknown)?;
            }
            ("seccomp", "unconfined") => self.seccomp = SeccompProfile::Unconfined,
            ("seccomp", "builtin" | "default") => self.seccomp = SeccompProfile::Default,
            ("seccomp", "") => return Err(SecurityOptionError::MissingProfile),
            ("seccomp", path) => {
                self.seccomp = SeccompProfile::Custom(read(path).map_err(SecurityOptionError::ReadProfile)?)
            }
            ("systempaths", "unconfined") => self.systempaths_unconfined = true,
            ("apparmor", profile) => self.apparmor = (!profile.is_empty()).then(|| profile.to_owned()),
            // `nested` is Podman's option. dockerd accepts it unless SELinux is active.
            ("label", value @ ("disable" | "nested")) => self.labels.push(value.to_owned()),
            ("label", value) => match value.split_once(':') {
                Some(("user" | "role" | "type" | "filetype" | "level", part)) if !part.is_empty() => {
                    self.labels.push(value.to_owned())
                }
                _ => return Err(SecurityOptionError::Label),
            },
            ("credentialspec", _) => return Err(SecurityOptionError::CredentialSpec),
            ("writable-cgroups", "true") => self.writable_cgroups = true,
            ("writable-cgroups", "false") => self.writable_cgroups = false,
            _ => return Err(SecurityOptionError::Unknown),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_modes_round_trip_in_docker_syntax() {
        for text in ["", "host", "container:web"] {
            assert_eq!(text.parse::<PidMode>().unwrap().to_string(), text);
        }
        for text in ["private", "none", "shareable", "host", "container:web"] {
            assert_eq!(text.parse::<IpcMode>().unwrap().to_string(), text);
        }
        for text in ["", "host", "keep-id", "keep-id:uid=1", "keep-id:gid=2", "keep-id:uid=1,gid=2"] {
            assert_eq!(text.parse::<UsernsMode>().unwrap().to_string(), text);
        }
        for text in ["auto", "keep-id:", "keep-id:size=1", "keep-id:uid=4294967295"] {
            assert!(text.parse::<UsernsMode>().is_err(), "{text}");
        }

        assert_eq!("private".parse(), Ok(CgroupnsMode::Private));
        assert!("container:".parse::<PidMode>().is_err());
        assert!("none".parse::<PidMode>().is_err());
        assert!("container:x".parse::<NamespaceMode>().is_err());
        assert!("x".parse::<CgroupnsMode>().is_err());
    }

    #[test]
    fn security_options_are_parsed_or_rejected() {
        let add = |options: &[&str]| {
            let mut security = SecurityOptions::default();
            let read = |path: &str| if path == "p.json" { Ok("{}".into()) } else { Err(format!("no {path}")) };
            options.iter().try_for_each(|option| security.add(option, read)).map(|()| security)
        };

        let all = add(&[
            "no-new-privileges",
            "seccomp=p.json",
            "apparmor:docker-default",
            "label=type:svirt_t",
            "systempaths=unconfined",
            "writable-cgroups=true",
        ]);

        let expected = SecurityOptions {
            seccomp: SeccompProfile::Custom("{}".into()),
            no_new_privileges: true,
            apparmor: Some("docker-default".into()),
            labels: vec!["type:svirt_t".into()],
            systempaths_unconfined: true,
            writable_cgroups: true,
            ..SecurityOptions::default()
        };
        assert_eq!(all, Ok(expected));
        assert_eq!(add(&["no-new-privileges=true", "no-new-privileges:false"]), Ok(SecurityOptions::default()));

        for bad in [
            "seccomp=other.json",
            "seccomp",
            "label=x:y",
            "label",
            "systempaths=x",
            "writable-cgroups=x",
            "proc=y",
            "no-new-privileges=x",
        ] {
            assert!(add(&[bad]).is_err(), "{bad}");
        }
    }
}
