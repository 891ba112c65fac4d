//! The daemon's error type.

use std::io;
use std::path::PathBuf;

use tonic::Status;

/// A failure to start or run the daemon, with a message for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A step of starting or running one of the daemon's components failed.
    #[error("the daemon cannot {action}: {source}")]
    Failed {
        /// The step, such as `start its agent`.
        action: &'static str,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The operation, such as `read`, `write` or `listen on`.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot watch for signals: {0}")]
    Signals(#[source] io::Error),
    #[error(
        "the daemon cannot load its cluster membership: {} is damaged ({source})",
        path.display()
    )]
    MembershipDamaged { path: PathBuf, source: serde_json::Error },
    #[error(
        "the daemon cannot load its cluster membership: {} has format version {found}; run the release that wrote it",
        path.display()
    )]
    MembershipVersion { path: PathBuf, found: u32 },
    #[error("the daemon cannot load its private key: {} is damaged ({source})", path.display())]
    KeyDamaged { path: PathBuf, source: api::Error },
    /// A state file is intact, but another release has written it.
    #[error(
        "this release cannot read {}: {reason}. Nothing was changed, so start the release that wrote it again. To \
         move from an older one, run `orca swarm backup FILE` with it and `orca swarm restore FILE` with this one",
        path.display()
    )]
    Unreadable { path: PathBuf, reason: String },
    /// A state file is missing or cannot be read.
    #[error("{problem}. If you cannot repair the file or restore it from a backup, {recovery}")]
    Damaged { problem: String, recovery: String },
    /// A state file cannot be opened for lack of space.
    #[error("{problem}. The file is not damaged: free some space on its file system, and try again")]
    DiskFull { problem: String },
    /// A key or certificate is invalid or cannot be generated.
    #[error(transparent)]
    Identity(#[from] api::Error),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns a function for `map_err` that wraps an error in [`Error::Failed`].
pub(crate) fn failed<E>(action: &'static str) -> impl FnOnce(E) -> Error
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    move |error| Error::Failed { action, source: error.into() }
}

/// Converts an unexpected error to the status `INTERNAL`.
pub(crate) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}
