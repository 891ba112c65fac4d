//! The error type of this crate.

use crate::digest::Digest;

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Invalid input, which fails the same way on any node and on any retry.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid reference format: {text:?}: {reason}")]
    InvalidReference { text: String, reason: &'static str },
    #[error("invalid platform {text:?}: expected os/architecture or os/architecture/variant, such as linux/arm64")]
    InvalidPlatform { text: String },
    #[error("invalid {what}: {reason}")]
    InvalidDocument { what: String, reason: String },
    #[error("{what} has {actual} bytes, more than the limit of {limit}")]
    TooLarge { what: String, actual: u64, limit: u64 },
    #[error("digest mismatch on {what}: expected {expected}, got {actual}")]
    DigestMismatch { what: String, expected: Digest, actual: Digest },
    #[error("size mismatch on {what}: expected {expected} bytes, got {actual}")]
    SizeMismatch { what: String, expected: u64, actual: u64 },
    #[error("{image} has no image for platform {wanted}: it has {}; --platform selects another", .available.join(", "))]
    NoPlatform { image: String, wanted: String, available: Vec<String> },
}

impl Error {
    /// Creates an [`Error::InvalidDocument`].
    pub fn document(what: impl ToString, reason: impl ToString) -> Error {
        Error::InvalidDocument { what: what.to_string(), reason: reason.to_string() }
    }
}

/// Checks a blob's actual digest and size against the expected values.
///
/// # Errors
/// Returns [`Error::DigestMismatch`] or [`Error::SizeMismatch`].
pub fn verify(what: &str, expected: &Digest, size: u64, digest: &Digest, actual: u64) -> Result<()> {
    if digest != expected {
        return Err(Error::DigestMismatch { what: what.to_owned(), expected: *expected, actual: *digest });
    }
    if size != actual {
        return Err(Error::SizeMismatch { what: what.to_owned(), expected: size, actual });
    }
    Ok(())
}
