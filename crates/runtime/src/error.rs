//! The runtime's error type.

use std::io;
use std::path::PathBuf;

use model::shim::ErrorClass;

/// The reason why a process could not be started. Each `action` is a verb phrase that follows "cannot".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file or another named object failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// A system call that involves no path failed.
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    /// The configuration is incomplete, contradicts itself, or would change the host.
    #[error("invalid {field} in the container's configuration: {reason}")]
    Invalid { field: &'static str, reason: String },
    /// The configuration needs a feature that this runtime lacks.
    #[error("Orca's runtime does not support {0}; change the configuration, or use another runtime")]
    Unsupported(&'static str),
    /// A mount target cannot be resolved or is not allowed.
    #[error("cannot mount on {target:?}: {reason}")]
    MountTarget { target: String, reason: String },
    /// The source of a bind mount cannot be opened.
    #[error("cannot mount {} on {target}: {source}", path.display())]
    BindSource { path: PathBuf, target: String, source: io::Error },
    /// The working directory cannot be created or entered.
    #[error("cannot enter working directory {path}: {source}")]
    WorkingDirectory { path: String, source: io::Error },
    /// The command does not exist.
    #[error("exec: {name:?}: {reason}")]
    CommandNotFound { name: PathBuf, reason: String },
    /// The command exists but cannot be executed.
    #[error("exec: {name:?}: {reason}")]
    CommandNotExecutable { name: PathBuf, reason: String },
    /// The kernel rejected a resource limit.
    #[error("cannot set ulimit {name}: {source}; it may exceed the limit of the daemon or the kernel")]
    Rlimit { name: String, source: io::Error },
    /// The container's `/dev/ptmx` gave no terminal.
    #[error("could not create pseudo terminal from the container's /dev/ptmx: {0}")]
    Terminal(io::Error),
    /// The user has too many keys.
    #[error(
        "the kernel's key quota has no room for a session keyring; compare /proc/key-users with the kernel.keys \
         sysctls, and raise the limit that was reached"
    )]
    KeyQuota,
    /// A hook failed or timed out.
    #[error("hook {} failed: {reason}", path.display())]
    Hook { path: PathBuf, reason: String },
    /// The other process ended without reporting an error.
    #[error("the container's process ended unexpectedly; check its memory limit and its seccomp profile")]
    Exited,
    /// An error that the new process has reported.
    #[error("{message}")]
    Process { class: ErrorClass, message: String },
    /// An operation on the container's cgroup failed.
    #[error(transparent)]
    Cgroup(#[from] cgroup::Error),
}

impl Error {
    /// Returns the error class, which determines the exit code.
    #[must_use]
    pub fn class(&self) -> ErrorClass {
        match self {
            Self::Process { class, .. } => *class,
            Self::CommandNotFound { .. } => ErrorClass::CommandNotFound,
            Self::CommandNotExecutable { .. } => ErrorClass::CommandNotExecutable,
            Self::WorkingDirectory { .. } => ErrorClass::BadWorkingDirectory,
            Self::Invalid { .. } | Self::Unsupported(_) | Self::MountTarget { .. } => ErrorClass::InvalidBundle,
            Self::Io { .. }
            | Self::System { .. }
            | Self::BindSource { .. }
            | Self::Rlimit { .. }
            | Self::Terminal(_)
            | Self::KeyQuota
            | Self::Hook { .. }
            | Self::Exited
            | Self::Cgroup(_) => ErrorClass::Runtime,
        }
    }

    /// Returns a `map_err` closure that wraps an OS error from an operation on `path`.
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { action, path: path.into(), source: source.into() }
    }

    /// Returns a `map_err` closure that wraps an OS error from an operation without a path.
    pub(crate) fn system<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::System { action, source: source.into() }
    }

    pub(crate) fn invalid(field: &'static str, reason: impl Into<String>) -> Self {
        Self::Invalid { field, reason: reason.into() }
    }

    pub(crate) fn mount_target(target: &str, reason: impl ToString) -> Self {
        Self::MountTarget { target: target.to_owned(), reason: reason.to_string() }
    }
}

/// A result whose error type defaults to [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;
