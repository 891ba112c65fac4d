//! The error of stores and jobs. It crosses processes and nodes, so it consists of a kind and a finished message.

use std::fmt::Display;
use std::io;

use api::store::StoreError;
use api::store::store_error::Kind;
use serde::{Deserialize, Serialize};

/// Messages may come from untrusted peers, and end up in the cluster state.
const MAX_MESSAGE_BYTES: usize = 1000;

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The file, repository, snapshot or stream does not exist.
    NotFound,
    /// The file exists with other content.
    Exists,
    /// The credentials or the confinement do not allow the operation.
    Denied,
    /// The target has no space left.
    Full,
    /// The target cannot be reached, or does not respond.
    Unavailable,
    /// A setting or request is malformed, or exceeds a limit.
    Invalid,
    /// The password opens none of the repository's keys.
    WrongPassword,
    /// Data in the repository is missing or corrupt.
    Damaged,
    /// A local file or the helper process failed.
    Failed,
}

/// A failure of a store or job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

impl Error {
    /// Creates an error with a message of one line and bounded length.
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        let mut message = message.to_string().replace(char::is_control, " ");
        if message.len() > MAX_MESSAGE_BYTES {
            // A long path is in the middle, and the reason at the end.
            let start = message.floor_char_boundary(MAX_MESSAGE_BYTES / 2 - 3);
            let end = message.ceil_char_boundary(message.len() - MAX_MESSAGE_BYTES / 2);
            message.replace_range(start..end, "...");
        }

        Self { kind, message }
    }

    /// Describes the failure of a local operation. `action` completes "cannot ...".
    pub(crate) fn io(action: impl Display, error: impl Into<io::Error>) -> Self {
        let error = error.into();
        if let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<Self>()) {
            return Self::new(inner.kind, format!("cannot {action}: {inner}"));
        }

        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Full,
            _ => ErrorKind::Failed,
        };
        Self::new(kind, format!("cannot {action}: {error}"))
    }

    /// Returns whether data is missing or corrupt, and not just out of reach.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self.kind, ErrorKind::NotFound | ErrorKind::Damaged)
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn damaged(message: impl Display) -> Self {
        Self::new(ErrorKind::Damaged, message)
    }

    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new(ErrorKind::Failed, message)
    }
}

impl From<image_io::Error> for Error {
    fn from(error: image_io::Error) -> Self {
        // `Full` would blame the target for the node's disk.
        Self::failed(error)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

impl From<Error> for tonic::Status {
    fn from(error: Error) -> Self {
        // `Unavailable` and `PermissionDenied` would describe the daemon, not the target.
        let code = match error.kind {
            ErrorKind::NotFound => tonic::Code::NotFound,
            ErrorKind::Exists => tonic::Code::AlreadyExists,
            ErrorKind::Invalid | ErrorKind::WrongPassword => tonic::Code::InvalidArgument,
            ErrorKind::Damaged => tonic::Code::DataLoss,
            ErrorKind::Denied | ErrorKind::Full | ErrorKind::Unavailable | ErrorKind::Failed => {
                tonic::Code::FailedPrecondition
            }
        };
        Self::new(code, error.message)
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        let kind = match error.kind {
            ErrorKind::NotFound => Kind::NotFound,
            ErrorKind::Exists => Kind::Exists,
            ErrorKind::Denied => Kind::Denied,
            ErrorKind::Full => Kind::Full,
            ErrorKind::Unavailable => Kind::Unavailable,
            ErrorKind::Invalid => Kind::Invalid,
            ErrorKind::WrongPassword => Kind::WrongPassword,
            ErrorKind::Damaged => Kind::Damaged,
            ErrorKind::Failed => Kind::Failed,
        };
        Self { kind: kind.into(), message: error.message }
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let kind = match error.kind() {
            Kind::NotFound => ErrorKind::NotFound,
            Kind::Exists => ErrorKind::Exists,
            Kind::Denied => ErrorKind::Denied,
            Kind::Full => ErrorKind::Full,
            Kind::Unavailable => ErrorKind::Unavailable,
            Kind::Invalid => ErrorKind::Invalid,
            Kind::WrongPassword => ErrorKind::WrongPassword,
            Kind::Damaged => ErrorKind::Damaged,
            Kind::Failed => ErrorKind::Failed,
        };
        Self::new(kind, error.message)
    }
}
