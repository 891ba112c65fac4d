//! The errors of all commands.

use std::io;
use std::path::{Path, PathBuf};

/// The result of a command.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a command failed. containerd and Podman search the text for "does not exist" and "container not running".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("container does not exist: {0}")]
    NotFound(String),
    #[error("container with given ID already exists: {0}")]
    Exists(String),
    #[error("invalid container ID {0:?}: use letters, digits and the characters _+-.")]
    InvalidId(String),
    #[error("container not running")]
    NotRunning,
    #[error("cannot {action} a {status} container")]
    WrongStatus { action: &'static str, status: &'static str },
    #[error("process {0} has not exited after SIGKILL; check whether it waits for a file system, and try again")]
    Survived(i32),
    #[error("cgroup {} has processes or is frozen; give each container its own linux.cgroupsPath", .0.display())]
    CgroupInUse(PathBuf),
    #[error("cannot {0} a container that has no cgroup; delegate a cgroup to this user")]
    NoCgroup(&'static str),
    #[error("cannot protect the runtime's executable: vm.memfd_noexec forbids a copy, and an overlay failed: {0}")]
    Unsealed(io::Error),
    #[error("checkpoint and restore are not supported; use runc or crun for this container")]
    Checkpoint,
    #[error("ps failed: {0}")]
    Ps(String),
    #[error("{0}")]
    Usage(&'static str),
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot {action}: {source}")]
    System { action: &'static str, source: io::Error },
    #[error(transparent)]
    Cgroup(#[from] cgroup::Error),
    #[error(transparent)]
    Runtime(#[from] runtime::Error),
}

impl Error {
    /// Returns a function that wraps the failure of `action` on `path`.
    pub fn io<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl FnOnce(E) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source: source.into() }
    }

    /// Returns a function that wraps the failure of `action`.
    pub fn system<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |source| Self::System { action, source: source.into() }
    }
}
