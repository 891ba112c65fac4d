//! Errors in the conversion of messages.

/// An error in decoding a message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A required field is missing from a message.
    #[error("it has no {0} field")]
    Missing(&'static str),
    /// A field has an invalid value, such as a malformed id or address, or an unknown enum number.
    #[error("its field {field} cannot be {value:?}")]
    Invalid {
        /// The field, as `message.field`.
        field: &'static str,
        /// The field's value, truncated.
        value: String,
    },
}

impl Error {
    /// Creates an [`Error::Invalid`], truncating a long value.
    pub(crate) fn invalid(field: &'static str, value: impl ToString) -> Self {
        Self::Invalid { field, value: shorten(&value.to_string()) }
    }
}

/// Truncates `value` to 100 characters, because untrusted input can have any length.
pub(crate) fn shorten(value: &str) -> String {
    value.chars().take(100).collect()
}
