//! The error type of this crate.

/// Shorthand for results of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Invalid input, which fails the same way on any node and on any retry.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid reference format: {text:?}: {reason}")]
    InvalidReference { text: String, reason: &'static str },
}
