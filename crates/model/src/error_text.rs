//! Error messages that have a public and a private form.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

/// The text that replaces what a reader may not see.
pub const REDACTED: &str = "<redacted>";

/// An error message, or a status message that may quote one.
///
/// The full text may contain the values of a spec, so it is for admins and the stack's deployer. Other readers get the
/// public text. The type displays as the full text, and dereferences to it.
///
/// A `String` converts to a private message, and a literal to a public one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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

    /// Creates a message that consists of a public summary and, unless it is empty, a private detail.
    pub fn with_detail(summary: &str, detail: &str) -> Self {
        if detail.is_empty() {
            Self::public(summary)
        } else {
            Self::summarized(summary, format!("{summary}: {detail}"))
        }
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

    /// Returns the public text, if it differs from the full text.
    pub fn summary(&self) -> Option<&str> {
        (self.public != self.full).then_some(self.public.as_str())
    }

    /// Returns a message that quotes this one. The words that `sentence` adds are public.
    pub fn quote(&self, sentence: impl Fn(&str) -> String) -> Self {
        Self { full: sentence(&self.full), public: sentence(&self.public) }
    }
}

impl From<String> for ErrorText {
    fn from(full: String) -> Self {
        Self::from_parts(full, String::new())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_text_stays_private_when_it_is_quoted() {
        for (error, full, summary) in [
            (ErrorText::from("hunter2".to_owned()), "db: hunter2.", Some("db: <redacted>.")),
            (ErrorText::with_detail("failed", "hunter2"), "db: failed: hunter2.", Some("db: failed: <redacted>.")),
            (ErrorText::with_detail("failed", ""), "db: failed.", None),
        ] {
            let quoted = error.quote(|error| format!("db: {error}."));
            assert_eq!(quoted.to_string(), full);
            assert_eq!(quoted.summary(), summary);
        }
    }
}
