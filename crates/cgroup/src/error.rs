//! The error type of cgroup operations.

use std::io;
use std::path::{Path, PathBuf};

/// A failed operation on a cgroup. Each `action` is a verb phrase that follows "cannot".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file or directory failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// The kernel did not accept a limit or a device rule.
    #[error("cannot write {value:?} to {}: {source}", path.display())]
    Rejected { path: PathBuf, value: String, source: io::Error },
    /// A limit is invalid, or impossible on this host.
    #[error("cannot set {name}: {reason}")]
    Limit { name: String, reason: &'static str },
    /// A device rule is invalid.
    #[error("invalid device rule: {0}")]
    DeviceRule(String),
    /// The kernel did not load the device filter.
    #[error("cannot load the device filter (requires a kernel with CONFIG_CGROUP_BPF): {0}")]
    DeviceFilter(io::Error),
    /// A path could refer to a cgroup other than the container's.
    #[error("invalid cgroup path {}: it must not contain \"..\" and must not be the root cgroup", .0.display())]
    Path(PathBuf),
    /// The host has no cgroups.
    #[error("cannot create a cgroup: no hierarchy is mounted; run `mount -t cgroup2 none /sys/fs/cgroup`")]
    NotMounted,
    /// Processes remain in the cgroup after SIGKILL.
    #[error("cannot empty cgroup {}: {left} processes remain after SIGKILL (they may be blocked in uninterruptible I/O)", path.display())]
    Busy { path: PathBuf, left: usize },
    /// Processes of a container without a cgroup remain after SIGKILL.
    #[error("{0} processes of the container remain after SIGKILL (they may be blocked in uninterruptible I/O)")]
    Unkillable(usize),
    /// The host lacks a required cgroup controller.
    #[error("cannot {action}: this host has no {controller} cgroup for the container")]
    NoController { action: &'static str, controller: String },
    /// systemd did not start a scope.
    #[error("cannot start the systemd unit {name}: {source}; see `journalctl --unit {name}` and `systemctl list-jobs`")]
    Scope { name: String, source: io::Error },
    /// The cgroup path of a container does not name a scope.
    #[error("invalid systemd cgroup path {0:?}: expected SLICE:PREFIX:NAME, such as system.slice:docker:1234")]
    ScopeName(String),
    /// The name of a slice is invalid.
    #[error("expected a slice name such as apps.slice or apps-web.slice")]
    SliceName,
}

impl Error {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }
}

pub(crate) type Result<T> = std::result::Result<T, Error>;
