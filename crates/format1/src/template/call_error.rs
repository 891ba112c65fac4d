//! The error type of template functions.

/// The reason why a function call failed, in Go's words. The evaluator adds the position in the template.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CallError(String);

impl From<String> for CallError {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

impl From<&str> for CallError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}
