//! The error type of cgroup operations.

use std::io;
use std::path::{Path, PathBuf};

/// A failed operation on a cgroup. Each `action` is a verb phrase that follows "cannot".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a file or directory failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// Processes remain in the cgroup after SIGKILL.
    #[error("cannot empty cgroup {}: {left} processes remain after SIGKILL (they may be blocked in uninterruptible I/O)", path.display())]
    Busy { path: PathBuf, left: usize },
    /// The host lacks a required cgroup controller.
    #[error("cannot {action}: this host has no {controller} cgroup for the container")]
    NoController { action: &'static str, controller: &'static str },
    /// systemd did not start a scope.
    #[error("cannot start the systemd unit {name}: {source}; see `journalctl --unit {name}` and `systemctl list-jobs`")]
    Scope { name: String, source: io::Error },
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
