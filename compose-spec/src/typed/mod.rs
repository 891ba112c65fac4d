//! Converts each attribute to a single representation: sizes as strings of bytes, durations in Go's format, and
//! mappings with string values.
//!
//! The [schema](crate::schema) names the representation of each attribute. [`coerce`] converts a model to it and drops
//! zero values. The resulting tree is what `config` prints and `translate` reads.

mod coerce;
mod scalars;
mod shellwords;

pub use coerce::{coerce, without_extensions};
pub use shellwords::{ShellWordsError, split as shell_words};
