//! The error type of the value parsers.

/// The reason why a flag's value is invalid. The message does not name the flag; the caller or clap adds that.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(String);

impl From<String> for ValueError {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<&str> for ValueError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}
