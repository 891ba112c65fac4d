//! The error type of this crate and of `image`.

use std::io;
use std::path::PathBuf;

use oci::{Digest, ParseDigestError};

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error from an image operation. Each message states what failed, on what, and why.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Oci(#[from] oci::Error),
    #[error(transparent)]
    InvalidDigest(#[from] ParseDigestError),
    #[error("invalid change instruction {text:?}: {reason}")]
    InvalidChange { text: String, reason: String },

    #[error("No such image: {0}")]
    NoSuchImage(String),
    #[error("image id prefix {prefix:?} is ambiguous: it matches {}", .matches.join(", "))]
    AmbiguousId { prefix: String, matches: Vec<String> },
    #[error("conflict: unable to delete {id} (must be forced) - image is referenced in multiple repositories: {}", .names.join(", "))]
    MultipleNames { id: String, names: Vec<String> },
    #[error(
        "conflict: unable to remove repository reference {reference:?} (must force) - container {container} is using its referenced image {id}"
    )]
    NameInUse { reference: String, container: String, id: String },
    #[error("conflict: unable to delete {id} ({how}) - image is being used by {state} container {container}")]
    InUse { id: String, how: &'static str, state: &'static str, container: String },
    #[error(
        "conflict: unable to remove {reference} (must be forced) - service {service} needs the image to start tasks or \
         to roll back; use --force to remove it anyway"
    )]
    Needed { reference: String, service: String },
    #[error("{reference} is a digest reference: a tag is required")]
    TagNeeded { reference: String },
    #[error(
        "permission denied: an admin wrote the tag {0}; choose another tag, or ask an admin to hand it over with \
         `orca tag {0} {0}-old && orca rmi {0}` on each manager that has it"
    )]
    AdminTag(String),

    #[error("blob {0} is not in the content store")]
    NoSuchBlob(Digest),
    #[error("invalid archive: {reason}")]
    InvalidArchive { reason: String },
    #[error("invalid archive entry {entry:?}: {reason}")]
    InvalidEntry { entry: String, reason: String },
    #[error("invalid layer {layer}: {reason}")]
    InvalidLayer { layer: Digest, reason: String },
    #[error("archive exceeds the limit of {limit} {what}")]
    LimitExceeded { what: &'static str, limit: u64 },
    #[error(
        "the build context has more than 2,000,000 files or 256 MiB of file names (for a deployer, 200,000 or \
         32 MiB): exclude files with .dockerignore"
    )]
    ContextTooLarge,

    #[error("{path}: {reason}")]
    Rootfs { path: String, reason: String },
    #[error("{path}: no such file or directory in the image")]
    NotFoundInRootfs { path: String },
    #[error("no such file or directory: {path}")]
    NoSuchPath { path: String },

    #[error(
        "image store {path} has format version {found}, but this release supports version {known}: use the release that wrote it, or a newer one"
    )]
    StoreVersion { path: PathBuf, found: u64, known: u64 },
    #[error("image store {path} is in use by another process")]
    StoreBusy { path: PathBuf },
    #[error("unpacking layer {layer} failed: {reason}")]
    Unpack { layer: Digest, reason: String },

    #[error("cannot write {path}: the disk is full (the last {reserved_mib} MiB are reserved for running containers)")]
    DiskFull { path: PathBuf, reserved_mib: u64 },
    #[error("on the other node: {0}")]
    Peer(String),
    #[error("cannot {action} {what}: {source}")]
    Io { action: &'static str, what: String, source: io::Error },
}

impl Error {
    /// Wraps an I/O error with the action that failed. If `source` already wraps an [`Error`] from one of this crate's
    /// readers, returns that error unchanged.
    pub fn io(action: &'static str, what: impl ToString, source: impl Into<io::Error>) -> Error {
        match source.into().downcast::<Error>() {
            Ok(inner) => inner,
            Err(source) => Error::Io { action, what: shorten(what.to_string()), source },
        }
    }

    /// Returns whether the input is invalid, so that the operation would fail the same way on any node and on any
    /// retry.
    pub fn is_invalid(&self) -> bool {
        matches!(
            self,
            Error::Oci(_)
                | Error::InvalidDigest(_)
                | Error::InvalidChange { .. }
                | Error::AmbiguousId { .. }
                | Error::TagNeeded { .. }
                | Error::InvalidArchive { .. }
                | Error::InvalidEntry { .. }
                | Error::InvalidLayer { .. }
                | Error::LimitExceeded { .. }
                | Error::ContextTooLarge
        )
    }

    /// Returns whether the error was caused by a full disk.
    pub fn is_disk_full(&self) -> bool {
        match self {
            Error::DiskFull { .. } => true,
            // The helper process reports only text.
            Error::Unpack { reason, .. } => {
                reason.contains("the disk is full (") || reason.contains("No space left on device")
            }
            Error::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            _ => false,
        }
    }

    pub fn document(what: impl ToString, reason: impl ToString) -> Error {
        oci::Error::document(what, reason).into()
    }

    pub fn archive(reason: impl ToString) -> Error {
        Error::InvalidArchive { reason: reason.to_string() }
    }

    pub fn entry(entry: &[u8], reason: impl ToString) -> Error {
        Error::InvalidEntry { entry: shorten(String::from_utf8_lossy(entry).into_owned()), reason: reason.to_string() }
    }
}

/// Drops the middle of a path that is too long for a message.
pub fn shorten(mut path: String) -> String {
    if path.len() > 1024 {
        let middle = path.floor_char_boundary(100)..path.floor_char_boundary(path.len() - 100);
        path.replace_range(middle, "...");
    }
    path
}

impl From<Error> for io::Error {
    /// Lets an [`Error`] pass through `std::io::Read`. [`Error::io`] unwraps it again.
    fn from(error: Error) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}
