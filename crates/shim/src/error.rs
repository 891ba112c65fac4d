//! The shim's error type.

use std::io;
use std::path::PathBuf;

use model::shim::{ErrorClass, Failure, SPEC_VERSION};
use thiserror::Error;

/// An error reported by the shim.
#[derive(Debug, Error)]
pub enum ShimError {
    /// Invalid command line.
    #[error("usage: orca shim [--cleanup] --bundle DIR")]
    Usage,
    /// An operation on a file, directory or socket failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb phrase that follows "cannot".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A system call that involves no path failed.
    #[error("cannot {action}: {source}")]
    System {
        /// The failed operation, as a verb phrase that follows "cannot".
        action: &'static str,
        source: io::Error,
    },
    /// The TLS handshake with a log server failed.
    #[error("cannot connect to {server}: {source}; check that the server uses TLS and that this host trusts its CA")]
    LogHandshake {
        /// The driver's name and the server's address.
        server: String,
        source: io::Error,
    },
    /// A logging driver that needs its server at startup cannot reach it.
    #[error("cannot connect to {server}: {source}; start the log server first, or {hint}")]
    LogServer {
        /// The driver's name and the server's address.
        server: String,
        source: io::Error,
        /// How to start the container without the server.
        hint: &'static str,
    },
    /// A file is not valid JSON or does not match its schema.
    #[error("{} is not valid: {source}", path.display())]
    Json { path: PathBuf, source: serde_json::Error },
    /// A file was written by a newer release.
    #[error(
        "{file} has version {found}, but this shim supports versions up to {known}; run it with the release that wrote it"
    )]
    SpecVersion {
        file: &'static str,
        /// The version in the file.
        found: u32,
        /// The newest version that this shim supports.
        known: u32,
    },
    /// Another shim holds the bundle's lock.
    #[error("bundle {} is in use by a running shim; stop the container instead", .0.display())]
    Locked(PathBuf),
    /// `config.json` lacks a required section.
    #[error("{0} is missing from config.json")]
    ConfigIncomplete(&'static str),
    /// `shim.json` and `config.json` disagree.
    #[error("{key} is {spec} in shim.json but {config} in config.json")]
    ConfigMismatch {
        /// The key in `shim.json`.
        key: &'static str,
        /// The value in `shim.json`.
        spec: String,
        /// The value in `config.json`.
        config: String,
    },
    /// The configuration mounts the cgroup file system on a cgroup v1 host.
    #[error(
        "config.json mounts cgroups at {0}, which the container could write to on cgroup v1; remove the mount on this host"
    )]
    CgroupMount(String),
    /// The requested `oom_score_adj` is lower than the shim is allowed to set.
    #[error(
        "cannot lower oom_score_adj from {current} to {requested}: CAP_SYS_RESOURCE is not available on this host; use {current} or higher"
    )]
    OomScore {
        /// The value in `config.json`.
        requested: i64,
        /// The shim's current value.
        current: i64,
    },
    /// The snapshot has no layers, or too many.
    #[error(
        "cannot mount a snapshot of {0} layers: overlayfs supports 1 to 500, including the init layer; squash the image"
    )]
    LayerCount(usize),
    /// The overlayfs mount failed.
    #[error("cannot mount the snapshot at {}: {source}", path.display())]
    Overlay {
        /// The mount point.
        path: PathBuf,
        source: io::Error,
    },
    /// The file system of a layer does not support idmapped mounts.
    #[error(
        "cannot create an idmapped mount of {}: {source}; use a file system that supports idmapped mounts, or run the container with --userns host",
        path.display()
    )]
    IdMapped {
        /// The source of the mount.
        path: PathBuf,
        source: io::Error,
    },
    /// The source of a bind with shared propagation is not on a shared mount.
    #[error(
        "cannot share mounts below {} with the host: it is on mount {mount}, which is not a shared mount; run `mount --make-shared {mount}`",
        path.display()
    )]
    NotShared {
        /// The source of the bind mount.
        path: PathBuf,
        /// The host mount that contains `path`.
        mount: String,
    },
    /// Another mount lies below a shared bind mount and would propagate to the host.
    #[error(
        "cannot share mounts below {target} with the host: the container has {within} mounted there, which would hide the host's files; use rslave, or move that mount to another path"
    )]
    MountBelowShared {
        /// The path of the shared bind inside the container.
        target: String,
        /// The path of the nested mount.
        within: String,
    },
    /// The ID map does not map UID 0 and GID 0.
    #[error("the container's user namespace has no root: user and group 0 must be mapped")]
    NoRootUser,
    /// A user or group is missing from the container's `/etc/passwd` or `/etc/group`, or an ID is out of range.
    #[error(transparent)]
    User(#[from] model::user::UserError),
    /// The container's working directory cannot be created or entered.
    #[error("cannot enter working directory {path}: {source}")]
    WorkingDirectory {
        /// The path in the container.
        path: String,
        source: io::Error,
    },
    /// A container process failed before it could execute its command.
    #[error("{message}")]
    Process { class: ErrorClass, message: String },
    /// The container runtime failed.
    #[error("the runtime cannot {action} the container: {message}")]
    Runtime {
        /// The failed operation, such as `create` or `start`.
        action: &'static str,
        /// The runtime's error message and any causes that it logged.
        message: String,
    },
    /// The request is not valid in the container's current state.
    #[error("cannot {action}: the container is {state}")]
    WrongState {
        /// The requested operation.
        action: &'static str,
        /// The container's current state.
        state: &'static str,
    },
    /// The container may only run while its node holds a lease from the cluster managers, and the lease is missing or
    /// has expired.
    #[error("the node has no lease to run this container: it cannot reach any cluster manager")]
    NoLease,
    /// A client sent a control message that cannot be parsed as JSON of the expected type.
    #[error("shim protocol error: malformed message: {0}")]
    Message(serde_json::Error),
    /// A client sent a malformed frame on the control socket.
    #[error(transparent)]
    Frame(#[from] model::shim::frame::FrameError),
    /// The client uses a different protocol version.
    #[error(
        "client uses shim protocol version {client}, but this shim uses version {shim}; use a client from the release that started the container"
    )]
    ProtocolVersion {
        /// The client's protocol version.
        client: u32,
        /// The shim's protocol version.
        shim: u32,
    },
    /// A request or frame is not allowed on this connection.
    #[error("{what} is not allowed here: {why}")]
    NotAllowed {
        /// The rejected request or frame.
        what: &'static str,
        /// The reason, or what the client should do instead.
        why: &'static str,
    },
    /// An invalid signal number.
    #[error("invalid signal {0}: expected 1 to 64")]
    Signal(i32),
    /// An unknown capability name.
    #[error("unknown capability {0:?}: expected a name such as CAP_NET_ADMIN")]
    Capability(String),
    /// An error of the built-in runtime, or of a check that it shares with the shim.
    #[error(transparent)]
    BuiltIn(#[from] runtime::Error),
    /// An operation on the container's cgroup failed.
    #[error(transparent)]
    Cgroup(#[from] cgroup::Error),
}

impl ShimError {
    /// Returns the error class, which determines the exit code and how clients handle the error.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Self::Process { class, .. } => *class,
            Self::BuiltIn(error) => error.class(),
            Self::User(_) => ErrorClass::UnknownUser,
            Self::WorkingDirectory { .. } => ErrorClass::BadWorkingDirectory,
            Self::WrongState { .. } | Self::NoLease => ErrorClass::WrongState,
            Self::Message(_)
            | Self::Frame(_)
            | Self::ProtocolVersion { .. }
            | Self::NotAllowed { .. }
            | Self::Signal(_) => ErrorClass::Protocol,
            Self::Json { .. }
            | Self::SpecVersion { .. }
            | Self::Locked(_)
            | Self::Cgroup(cgroup::Error::Path(_))
            | Self::ConfigIncomplete(_)
            | Self::ConfigMismatch { .. }
            | Self::CgroupMount(_)
            | Self::OomScore { .. }
            | Self::LayerCount(_)
            | Self::NoRootUser
            | Self::Capability(_)
            | Self::Usage => ErrorClass::InvalidBundle,
            Self::Io { .. }
            | Self::System { .. }
            | Self::LogHandshake { .. }
            | Self::LogServer { .. }
            | Self::Overlay { .. }
            | Self::IdMapped { .. }
            | Self::NotShared { .. }
            | Self::MountBelowShared { .. }
            | Self::Runtime { .. }
            | Self::Cgroup(_) => ErrorClass::Runtime,
        }
    }

    /// Converts the error to the [`Failure`] that is reported to the daemon and to clients.
    #[must_use]
    pub fn to_failure(&self, run_generation: u64) -> Failure {
        Failure { version: SPEC_VERSION, run_generation, class: self.class(), message: self.to_string() }
    }

    /// Returns a `map_err` closure that wraps an OS error from an operation on `path`.
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(E) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source: source.into() }
    }

    /// Returns a `map_err` closure that wraps an OS error from an operation without a path.
    pub(crate) fn system<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::System { action, source: source.into() }
    }
}

/// A result whose error type defaults to [`ShimError`].
pub type Result<T, E = ShimError> = std::result::Result<T, E>;
