//! Records what a copy lacks.

use std::fmt;

use image_io::error::shorten;

/// The files and attributes that could not be copied. The caller must report them, and must not delete the original.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Omissions {
    pub(super) count: u64,
    /// The reason for the first omission, and its path.
    pub(super) first: String,
}

impl Omissions {
    /// Returns whether the copy is complete.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns a message for the user, unless the copy is complete.
    pub fn warning(&self) -> Option<String> {
        (!self.is_empty()).then(|| self.to_string())
    }

    /// Records that the file at `path`, or a part of it, is left out. `what` is a noun phrase.
    pub fn add(&mut self, path: &[u8], what: impl fmt::Display) {
        if self.is_empty() {
            self.first = format!("{what} at {}", shorten(format!("{:?}", String::from_utf8_lossy(path))));
            tracing::debug!(first = self.first, "a copy of a volume is incomplete");
        }
        self.count = self.count.saturating_add(1);
    }

    /// Adds the omissions of another step.
    pub fn merge(&mut self, other: &Self) {
        if self.is_empty() {
            self.first.clone_from(&other.first);
        }
        self.count = self.count.saturating_add(other.count);
    }
}

impl fmt::Display for Omissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            0 => write!(f, "the copy is complete"),
            1 => write!(f, "the copy lacks {}", self.first),
            count => write!(f, "the copy lacks {count} files or attributes, such as {}", self.first),
        }
    }
}
