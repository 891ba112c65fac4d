//! Decodes the user's text files and arguments.

use std::borrow::Cow;
use std::io;

use encoding_rs::Encoding;

use super::input;

/// The maximum size of a file for [`read`], in bytes.
const TEXT_MAX: u64 = 1 << 20;
/// The maximum number of variables or labels in a file.
pub const ENTRIES_MAX: usize = 100_000;

/// An invalid line of a text file. The caller adds the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct TextError {
    /// The number of the line, from 1.
    pub line: usize,
    pub reason: String,
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a text file as UTF-8, or as UTF-16 if its byte order mark says so. The mark is not part of the text.
///
/// # Errors
/// Fails on an invalid byte, and on NUL, which is how UTF-16 without a mark appears. The error does not quote the file.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    decode_lines(bytes, |_| true)
}

/// Like [`decode`], for a file in which every line that starts with `#` is a comment, and may have invalid bytes.
pub fn decode_commented(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    decode_lines(bytes, |line| !line.starts_with('#'))
}

fn decode_lines(bytes: &[u8], is_used: fn(&str) -> bool) -> Result<Cow<'_, str>, TextError> {
    let lossy = Lossy::decode(bytes)?;
    for (number, line) in (1..).zip(lossy.text.lines()).filter(|(_, line)| is_used(line)) {
        lossy.check(line, number)?;
    }
    Ok(lossy.text)
}

/// A text file with U+FFFD in place of invalid bytes. These are harmless in comments, so a parser checks the rest.
pub struct Lossy<'a> {
    pub text: Cow<'a, str>,
    /// The file's encoding, if a byte was invalid.
    violated: Option<&'static Encoding>,
}

impl<'a> Lossy<'a> {
    /// Like [`decode`], but fails only on NUL.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, TextError> {
        let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
        if let Some((before, _)) = text.split_once('\0') {
            let reason = "found a NUL byte, as in UTF-16 that PowerShell's >> appends: save the file as UTF-8".into();
            return Err(TextError { line: 1 + before.matches('\n').count(), reason });
        }
        Ok(Self { text, violated: is_malformed.then_some(encoding) })
    }

    /// Checks a part of the text that starts at `line`.
    ///
    /// # Errors
    /// Fails if the part had an invalid byte.
    pub fn check(&self, part: &str, line: usize) -> Result<(), TextError> {
        let Some(encoding) = self.violated else { return Ok(()) };
        let Some((before, _)) = part.split_once(char::REPLACEMENT_CHARACTER) else { return Ok(()) };

        let reason = format!("invalid {}: save the file as UTF-8", encoding.name());
        Err(TextError { line: line + before.matches('\n').count(), reason })
    }
}

/// Reads a text of at most 1 MiB. See [`read_within`].
pub fn read(source: impl io::Read) -> io::Result<String> {
    read_within(source, TEXT_MAX)
}

/// Reads `source` to its end, and decodes it with [`decode`].
///
/// # Errors
/// Fails if reading or decoding fails, or if `source` has more than `limit` bytes.
pub fn read_within(source: impl io::Read, limit: u64) -> io::Result<String> {
    Ok(decode(&input::read(source, limit)?)?.into_owned())
}

/// Decodes an argument or a request as UTF-8, and replaces each invalid byte with U+FFFD. Files need [`decode`].
///
/// Source: Go's `encoding/json`.
pub fn replace_invalid(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Names a character that looks like a space or like nothing, and that text copied from a web page often has.
pub fn invisible_name(c: char) -> Option<&'static str> {
    match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some("no-break space"),
        '\u{200b}' | '\u{2060}' => Some("zero-width space"),
        '\u{200e}' | '\u{200f}' => Some("direction mark"),
        '\u{ad}' => Some("soft hyphen"),
        '\u{feff}' => Some("byte order mark"),
        _ => None,
    }
}

/// Returns the end of an error message that names the first invisible character in `text`. It is empty without one.
pub fn invisible_hint(text: &str) -> String {
    let hint = |c: char| Some(format!("; it contains a {} (U+{:04X})", invisible_name(c)?, u32::from(c)));
    text.chars().find_map(hint).unwrap_or_default()
}

/// Returns the `KEY=VALUE` and `KEY` lines of a file that has comment lines, but no quoting.
///
/// # Errors
/// Fails like [`decode`], if a key is empty or contains whitespace, or after [`ENTRIES_MAX`] entries.
///
/// Source: docker/cli's `pkg/kvfile`.
pub fn literal_entries(bytes: &[u8]) -> Result<Vec<String>, TextError> {
    let mut entries = Vec::new();
    for (index, line) in decode(bytes)?.split('\n').enumerate() {
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let key = line.split_once('=').map_or(line, |(key, _)| key);
        if key.is_empty() || key.contains([' ', '\t']) {
            return Err(TextError { line: index + 1, reason: format!("invalid variable name {key:?}") });
        }
        if entries.len() == ENTRIES_MAX {
            return Err(TextError { line: index + 1, reason: format!("the file has more than {ENTRIES_MAX} entries") });
        }
        entries.push(line.to_owned());
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_invalid_byte_is_replaced() {
        for (bytes, expected) in [
            ("café".as_bytes(), "café"),
            (b"\xe9a".as_slice(), "\u{fffd}a"),
            (b"\xe9\xa9".as_slice(), "\u{fffd}\u{fffd}"),
        ] {
            assert_eq!(replace_invalid(bytes), expected);
        }
    }

    #[test]
    fn only_comments_may_have_invalid_bytes() {
        assert_eq!(decode_commented(b"# caf\xe9\na").unwrap(), "# caf\u{fffd}\na");
        assert_eq!(decode_commented(b"# caf\xe9\ncaf\xe9").unwrap_err().line, 2);
        assert_eq!(decode(b"# caf\xe9\na").unwrap_err().line, 1);
    }

    #[test]
    fn number_of_entries_is_limited() {
        assert_eq!(literal_entries(&b"A\n".repeat(ENTRIES_MAX)).unwrap().len(), ENTRIES_MAX);
        assert_eq!(literal_entries(&b"A\n".repeat(ENTRIES_MAX + 1)).unwrap_err().line, ENTRIES_MAX + 1);
    }

    #[test]
    fn literal_files_follow_docker() {
        let read = |bytes: &[u8]| literal_entries(bytes).map_or_else(|error| error.to_string(), |all| all.join("|"));
        let cases: [(&[u8], &str); 7] = [
            (b"\xef\xbb\xbfA=1\r\nB\r\nC=3\r", "A=1|B|C=3"),
            (b"# comment\n\n  A=\"1\" # kept ", "A=\"1\" # kept "),
            (b"A=1\n# caf\xe9", "line 2: invalid UTF-8: save the file as UTF-8"),
            (b"\xff\xfeA\0\n\0B", "line 2: invalid UTF-16LE: save the file as UTF-8"),
            (b"\xfe\xff\0A\xff\xfd", "A\u{fffd}"),
            (b"export A=1", "line 1: invalid variable name \"export A\""),
            (b"=1", "line 1: invalid variable name \"\""),
        ];
        for (bytes, expected) in cases {
            assert_eq!(read(bytes), expected);
        }
    }
}
