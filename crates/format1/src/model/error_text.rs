//! Error messages that have a public and a private form.

use std::fmt;
use std::ops::Deref;

/// The text that replaces what a reader may not see.
pub const REDACTED: &str = "<redacted>";

/// An error message, or a status message that may quote one.
///
/// The full text may contain the values of a spec, so it is for admins and the stack's deployer. Other readers get the
/// public text. The type displays as the full text, and dereferences to it.
///
/// A `String` converts to a private message, and a literal to a public one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ErrorText {
    full: String,
    public: String,
}

impl ErrorText {
    /// Creates a message that anyone may read. To include another message, use [`Self::quote`] instead.
    pub fn public(text: impl Into<String>) -> Self {
        let full: String = text.into();
        Self { public: full.clone(), full }
    }

    /// Creates a private message with a public summary.
    pub fn summarized(summary: &str, full: String) -> Self {
        Self { full, public: format!("{summary}: {REDACTED}") }
    }

    /// Restores a message from its two texts. Without a public text, all of it is private.
    pub fn from_parts(full: String, public: String) -> Self {
        let is_private = public.is_empty() && !full.is_empty();
        Self { full, public: if is_private { REDACTED.into() } else { public } }
    }

    /// Returns the full text and the public text.
    pub fn into_parts(self) -> (String, String) {
        (self.full, self.public)
    }

    /// Returns a message that quotes this one. The words that `sentence` adds are public.
    pub fn quote(&self, sentence: impl Fn(&str) -> String) -> Self {
        Self { full: sentence(&self.full), public: sentence(&self.public) }
    }
}

impl From<&'static str> for ErrorText {
    fn from(literal: &'static str) -> Self {
        Self::public(literal)
    }
}

impl Deref for ErrorText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.full
    }
}

impl fmt::Display for ErrorText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.full)
    }
}
