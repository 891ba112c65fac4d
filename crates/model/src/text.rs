//! Decodes the user's text as Docker's clients do.

/// An invalid line of an env or label file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct LineError {
    /// The number of the line, from 1.
    pub line: usize,
    pub reason: String,
}

/// Decodes UTF-8, and replaces each invalid byte with U+FFFD.
///
/// Source: Go's `encoding/json`.
pub fn decode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    text
}

/// Removes the byte order mark that Windows editors write.
///
/// # Errors
/// Fails if it is the mark of UTF-16.
pub fn strip_bom(bytes: &[u8]) -> Result<&[u8], LineError> {
    match bytes {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            Err(LineError { line: 1, reason: "the file is in UTF-16: save it as UTF-8".into() })
        }
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(rest),
        _ => Ok(bytes),
    }
}

/// Returns the `KEY=VALUE` and `KEY` lines of a file that has comment lines, but no quoting.
///
/// # Errors
/// Fails if a line is not UTF-8, or if a key is empty or contains whitespace.
///
/// Source: docker/cli's `pkg/kvfile`.
pub fn literal_entries(bytes: &[u8]) -> Result<Vec<&str>, LineError> {
    let mut entries = Vec::new();
    for (index, line) in strip_bom(bytes)?.split(|byte| *byte == b'\n').enumerate() {
        let invalid = |reason: String| LineError { line: index + 1, reason };
        let line = std::str::from_utf8(line).map_err(|_| invalid("invalid UTF-8: save the file as UTF-8".into()))?;
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let key = line.split_once('=').map_or(line, |(key, _)| key);
        if key.is_empty() || key.contains([' ', '\t']) {
            return Err(invalid(format!("invalid variable name {key:?}")));
        }
        entries.push(line);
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
            assert_eq!(decode(bytes), expected);
        }
    }

    #[test]
    fn literal_files_follow_docker() {
        let read = |bytes: &[u8]| literal_entries(bytes).map_or_else(|error| error.to_string(), |all| all.join("|"));
        let cases: [(&[u8], &str); 7] = [
            (b"\xef\xbb\xbfA=1\r\nB\r\nC=3\r", "A=1|B|C=3"),
            (b"# comment\n\n  A=\"1\" # kept ", "A=\"1\" # kept "),
            (b"A=1\n# caf\xe9", "line 2: invalid UTF-8: save the file as UTF-8"),
            (b"\xff\xfeA\0", "line 1: the file is in UTF-16: save it as UTF-8"),
            (b"\xfe\xff\0A", "line 1: the file is in UTF-16: save it as UTF-8"),
            (b"export A=1", "line 1: invalid variable name \"export A\""),
            (b"=1", "line 1: invalid variable name \"\""),
        ];
        for (bytes, expected) in cases {
            assert_eq!(read(bytes), expected);
        }
    }
}
