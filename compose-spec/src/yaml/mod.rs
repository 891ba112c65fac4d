//! Parses YAML into [`Node`] trees with go-yaml's scalar rules. Supports merge keys, `!reset` and `!override`, rejects
//! non-string and duplicate keys, and limits alias expansion to stop alias bombs.

mod builder;
mod scalar;
#[cfg(test)]
mod tests;
mod timestamp;

use crate::error::Error;
use crate::node::{Node, SourceId, Span};

/// Maximum number of nodes in a file, and maximum number of nodes that aliases may copy.
pub const NODE_BUDGET: usize = 400_000;
/// Maximum nesting depth of a document.
pub const DEPTH_LIMIT: usize = 100;

/// Parses a file into its documents, in order. An empty file has no documents.
///
/// # Errors
/// Returns [`Error::Yaml`], [`Error::DuplicateKey`] or [`Error::NonStringKey`], with the position.
pub fn parse(bytes: &[u8], source: SourceId) -> Result<Vec<Node>, Error> {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text.strip_prefix('\u{feff}').unwrap_or(text),
        Err(error) => {
            let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
            let at = Span { source, line: line as u32, column: 1 };
            return Err(Error::Yaml { at: at.into(), reason: "the file is not valid UTF-8".into() });
        }
    };
    builder::TreeBuilder::new(source).documents(text)
}

/// Returns whether `text` parses as a string when written as a plain scalar.
pub fn plain_is_string(text: &str) -> bool {
    matches!(scalar::resolve(text), crate::node::Value::String(same) if same == text)
}
