//! The errors of a migration.

use std::path::{Path, PathBuf};

/// A failure, with a message for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A daemon cannot be reached, or its response is unreadable.
    #[error("cannot talk to {engine} at {}: {reason}; check that it is running", socket.display())]
    Connection { engine: &'static str, socket: PathBuf, reason: String },
    /// A daemon rejected a request.
    #[error("{engine} failed {request}: {message}")]
    Request { engine: &'static str, request: String, status: u16, message: String },
    /// An operation on a file failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: std::io::Error },
    /// A volume or a writable layer could not be copied.
    #[error("cannot copy {}: {reason}", path.display())]
    Copy { path: PathBuf, reason: String },
    /// The host is not in the state that the step requires.
    #[error("{0}")]
    Precondition(String),
    /// The switch failed, and was reverted.
    #[error("{0}\nThe containers run in Docker again. Fix the cause and repeat the command.")]
    Reverted(Box<Error>),
    /// The switch failed, and so did reverting it.
    #[error("{cause}\nSwitching back also failed: {revert}\nFix that and run `orca migrate docker --undo`.")]
    NotReverted { cause: Box<Error>, revert: Box<Error> },
    /// The switch failed after containers had run in Orca.
    #[error(
        "{0}\nThe containers stay in Orca, because they may have accepted writes. Fix the cause and repeat the command, or switch back with `orca migrate docker --undo`."
    )]
    Incomplete(Box<Error>),
    /// An attempt of Orca's daemon to recover a switch failed.
    #[error("{cause} (attempts left: {left}); to continue by hand, repeat the `orca migrate docker` command")]
    NotRecovered { cause: Box<Error>, left: u32 },
    /// Both daemons may have written since the final pass.
    #[error(
        "both Docker and Orca may have new data:\n  {}\nTo keep Docker's, run `orca migrate docker --undo`. To keep \
         Orca's, stop the containers in Docker and start them with `orca start CONTAINER`.",
        .0.join("\n  ")
    )]
    Diverged(Vec<String>),
    /// Containers were started in Orca, and then failed.
    #[error(
        "these containers have moved, but failed after their start: {}; see `orca logs CONTAINER`, or switch back \
         with `orca migrate docker --undo`",
        .0.join(", ")
    )]
    Exited(Vec<String>),
}

/// The result of a step.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path, source: impl Into<std::io::Error>) -> Self {
        Self::File { action, path: path.into(), source: source.into() }
    }
}

/// Returns `None` if the request failed because its object does not exist.
pub(crate) fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Request { status: 404, .. }) => Ok(None),
        result => result.map(Some),
    }
}
