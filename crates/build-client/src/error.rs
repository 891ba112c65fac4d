//! Errors of a build's client.

use std::path::{Path, PathBuf};

/// A failure to provide the inputs of a build.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An operation on a local file failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: std::io::Error },
    /// An input is invalid or unavailable. The message names it.
    #[error("{0}")]
    Input(String),
    /// An input needs a feature that Orca lacks.
    #[error("{what} is not supported: {instead}")]
    Unsupported { what: String, instead: String },
    /// A manifest, an index or a context's listing is invalid.
    #[error(transparent)]
    Image(#[from] image_io::Error),
    /// A request to a registry or a web server failed.
    #[error(transparent)]
    Registry(#[from] registry::Error),
    /// A git repository could not be fetched.
    #[error(transparent)]
    Git(#[from] sys::git::Error),
    /// A gRPC request failed.
    #[error("{}", .0.message())]
    Request(#[from] tonic::Status),
}

impl From<oci::Error> for Error {
    fn from(error: oci::Error) -> Self {
        Self::Image(error.into())
    }
}

/// The result of an operation of a build's client.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns a function that reports an I/O error as the failure to `action` the file at `path`.
    pub fn file<P: AsRef<Path>>(action: &'static str, path: P) -> impl FnOnce(std::io::Error) -> Error {
        move |source| Error::File { action, path: path.as_ref().to_owned(), source }
    }

    /// Creates an [`Error::Input`].
    pub fn input(reason: impl std::fmt::Display) -> Error {
        Error::Input(reason.to_string())
    }
}

impl From<Error> for tonic::Status {
    fn from(error: Error) -> tonic::Status {
        match error {
            Error::Request(status) => status,
            Error::File { .. } | Error::Git(sys::git::Error::File { .. }) | Error::Registry(_) => {
                tonic::Status::unknown(error.to_string())
            }
            other => tonic::Status::invalid_argument(other.to_string()),
        }
    }
}
