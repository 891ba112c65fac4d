//! The error type of this crate.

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
    #[error("{image} has no image for platform {wanted}: it has {}", .available.join(", "))]
    NoPlatform { image: String, wanted: String, available: Vec<String> },
}

impl Error {
    /// Creates an [`Error::InvalidDocument`].
    pub fn document(what: impl ToString, reason: impl ToString) -> Error {
        Error::InvalidDocument { what: what.to_string(), reason: reason.to_string() }
    }
}
