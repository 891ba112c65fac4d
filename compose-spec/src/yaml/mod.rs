//! Parses YAML into [`Node`] trees with go-yaml's syntax and scalar rules. Supports merge keys, `!reset` and
//! `!override`, rejects non-string and duplicate keys, and limits alias expansion to stop alias bombs.

mod builder;
mod cursor;
mod parser;
mod scalar;
#[cfg(test)]
mod tests;
mod text;
mod timestamp;

use std::borrow::Cow;

use crate::error::Error;
use crate::node::{Node, SourceId, Span};

/// Maximum number of nodes in a file, and maximum number of nodes that aliases may copy.
pub const NODE_BUDGET: usize = 400_000;
/// Maximum nesting depth of a document.
pub const DEPTH_LIMIT: usize = 100;

/// The program whose rules for keys and plain scalars apply.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Dialect {
    #[default]
    Compose,
    Kubernetes,
}

/// Parses a file into its documents, in order. An empty file has no documents.
///
/// # Errors
/// Returns [`Error::Yaml`], [`Error::DuplicateKey`] or [`Error::NonStringKey`], with the position.
pub fn parse(bytes: &[u8], source: SourceId) -> Result<Vec<Node>, Error> {
    parse_dialect(bytes, source, Dialect::Compose)
}

/// Parses a file as kubectl does: the last of several equal keys wins, every key is a string, `yes` and `off` are
/// booleans, and a date is a string.
///
/// # Errors
/// Returns the position of invalid YAML.
pub fn parse_manifests(bytes: &[u8]) -> Result<Vec<Node>, Error> {
    parse_dialect(bytes, SourceId::default(), Dialect::Kubernetes)
}

fn parse_dialect(bytes: &[u8], source: SourceId, dialect: Dialect) -> Result<Vec<Node>, Error> {
    let text = read_text(bytes, source)?;
    parser::Parser::new(text.strip_prefix('\u{feff}').unwrap_or(&text), source, dialect).documents()
}

/// Returns the text of a YAML file.
///
/// # Errors
/// Returns [`Error::Yaml`] for an invalid encoding or a control character.
pub fn read_text(bytes: &[u8], source: SourceId) -> Result<Cow<'_, str>, Error> {
    decode(bytes).map_err(|(line, reason)| {
        let line = u32::try_from(line).unwrap_or(u32::MAX);
        Error::Yaml { at: Span { source, line, column: 1 }.into(), reason: reason.into() }
    })
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. Fails with a line and a reason.
fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, (usize, &'static str)> {
    let line_after = |before: &[u8]| 1 + before.iter().filter(|byte| **byte == b'\n').count();
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
        let text = String::from_utf16(&units).ok().filter(|_| units.len() * 2 == bytes.len());
        text.map(Cow::Owned).ok_or((1, "the file is not valid UTF-16"))
    };

    let text = match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes)?,
        _ => std::str::from_utf8(bytes)
            .map(Cow::Borrowed)
            .map_err(|error| (line_after(&bytes[..error.valid_up_to()]), "the file is not valid UTF-8"))?,
    };

    match text.bytes().position(|byte| byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r')) {
        Some(at) => Err((line_after(&text.as_bytes()[..at]), "not valid YAML: control characters are not allowed")),
        None => Ok(text),
    }
}

/// Returns whether `text` parses as a string when written as a plain scalar.
pub fn plain_is_string(text: &str) -> bool {
    matches!(scalar::resolve(text), crate::node::Value::String(same) if same == text)
}
