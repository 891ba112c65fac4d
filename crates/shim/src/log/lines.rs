//! Splits output into lines and encodes them for the log file. Pure.

use crate::time::write_rfc3339;

/// Maximum line length in bytes (Docker's `defaultBufSize`). Longer lines are split into fragments, and only the last
/// fragment ends in a newline.
pub const MAX_LINE: usize = 16 * 1024;

/// The output stream that a line came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// Standard output, or a terminal.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Stream {
    /// Returns Docker's name for the stream.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Splits one stream into lines. Buffers at most one incomplete line.
#[derive(Debug, Default)]
pub struct LineSplitter {
    partial: Vec<u8>,
}

impl LineSplitter {
    /// Consumes `bytes` and calls `emit` for each completed line, including its newline, and for each fragment of an
    /// overlong line.
    pub fn feed(&mut self, bytes: &[u8], mut emit: impl FnMut(&[u8])) {
        for segment in bytes.split_inclusive(|byte| *byte == b'\n') {
            let mut rest = segment;
            while self.partial.len() + rest.len() > MAX_LINE + usize::from(rest.ends_with(b"\n")) {
                let available = MAX_LINE - self.partial.len();
                if self.partial.is_empty() {
                    let cut = character_boundary(rest, available);
                    emit(&rest[..cut]);
                    rest = &rest[cut..];
                } else {
                    // Copy one extra byte to detect whether the cut would split a character.
                    self.partial.extend_from_slice(&rest[..=available]);
                    rest = &rest[available + 1..];
                    let cut = character_boundary(&self.partial, MAX_LINE);
                    emit(&self.partial[..cut]);
                    self.partial.drain(..cut);
                }
            }

            if !rest.ends_with(b"\n") {
                self.partial.extend_from_slice(rest);
            } else if self.partial.is_empty() {
                emit(rest);
            } else {
                self.partial.extend_from_slice(rest);
                emit(&self.partial);
                self.partial = Vec::new();
            }
        }
    }

    /// Emits the buffered incomplete line, if any.
    pub fn finish(&mut self, emit: impl FnOnce(&[u8])) {
        if !self.partial.is_empty() {
            emit(&self.partial);
            self.partial = Vec::new();
        }
    }
}

/// Returns the nearest UTF-8 character boundary at or before `at`. Looks back at most three bytes, and returns `at` if
/// there is none.
fn character_boundary(bytes: &[u8], at: usize) -> usize {
    let continues = |index: &usize| bytes.get(*index).is_some_and(|byte| byte & 0xc0 == 0x80);
    (at.saturating_sub(3)..=at).rev().find(|index| *index > 0 && !continues(index)).unwrap_or(at)
}

/// The encoding of a log file.
pub enum Format {
    /// That of Docker's json-file driver. See [`write_line`] for `attrs`.
    Json { attrs: Vec<u8> },
    /// See [`model::shim::LogDriver::Cri`].
    Cri,
}

impl Format {
    /// Appends the record of a line, or of a fragment if `line` does not end in a newline.
    pub fn write(&self, line: &[u8], stream: Stream, time: u64, out: &mut Vec<u8>) {
        match self {
            Self::Json { attrs } => write_line(line, stream, attrs, time, out),
            Self::Cri => write_cri_line(line, stream, time, out),
        }
    }
}

fn write_cri_line(line: &[u8], stream: Stream, time: u64, out: &mut Vec<u8>) {
    let full = line.strip_suffix(b"\n");

    write_rfc3339(time, out);
    out.push(b' ');
    out.extend_from_slice(stream.name().as_bytes());
    out.extend_from_slice(if full.is_some() { b" F " } else { b" P " });
    out.extend_from_slice(full.unwrap_or(line));
    out.push(b'\n');
}

/// Appends one json-file line: `{"log":…,"stream":…,"attrs":…,"time":…}`. Invalid UTF-8 becomes U+FFFD, as in Docker.
/// `attrs` must be empty or already encoded as `"attrs":{…},`.
fn write_line(line: &[u8], stream: Stream, attrs: &[u8], time: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"log\":\"");
    for chunk in line.utf8_chunks() {
        escape(chunk.valid().as_bytes(), out);
        if !chunk.invalid().is_empty() {
            out.extend_from_slice("\u{fffd}".as_bytes());
        }
    }

    let stream: &[u8] = match stream {
        Stream::Stdout => b"\",\"stream\":\"stdout\",",
        Stream::Stderr => b"\",\"stream\":\"stderr\",",
    };
    out.extend_from_slice(stream);
    out.extend_from_slice(attrs);
    out.extend_from_slice(b"\"time\":\"");
    write_rfc3339(time, out);
    out.extend_from_slice(b"\"}\n");
}

fn escape(text: &[u8], out: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut plain = 0;
    for (index, &byte) in text.iter().enumerate() {
        if byte >= 0x20 && byte != b'"' && byte != b'\\' {
            continue;
        }

        out.extend_from_slice(&text[plain..index]);
        plain = index + 1;
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => out.extend_from_slice(&[
                b'\\',
                b'u',
                b'0',
                b'0',
                HEX[usize::from(byte >> 4)],
                HEX[usize::from(byte & 15)],
            ]),
        }
    }
    out.extend_from_slice(&text[plain..]);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn split(chunks: &[&[u8]]) -> Vec<Vec<u8>> {
        let mut lines = LineSplitter::default();
        let mut out = Vec::new();
        for chunk in chunks {
            lines.feed(chunk, |line| out.push(line.to_vec()));
        }
        lines.finish(|line| out.push(line.to_vec()));
        out
    }

    #[test]
    fn long_lines_are_split_into_fragments() {
        let mut long = vec![b'x'; 2 * MAX_LINE + 5];
        long.push(b'\n');
        let lengths: Vec<usize> = split(&[&long[..100], &long[100..]]).iter().map(Vec::len).collect();
        assert_eq!(lengths, [MAX_LINE, MAX_LINE, 6]);
        let exact = [vec![b'x'; MAX_LINE], vec![b'\n']].concat();
        assert_eq!(split(&[&exact]), vec![exact]);
        let umlauts = "ä".repeat(MAX_LINE).into_bytes();
        assert!(split(&[b"x", &umlauts]).iter().all(|segment| std::str::from_utf8(segment).is_ok()));
    }

    #[test]
    fn encoding_matches_docker_json_file() {
        let mut out = Vec::new();
        write_line(b"a\"\\\x01\xff\t\n", Stream::Stderr, b"", 0, &mut out);
        let expected = "{\"log\":\"a\\\"\\\\\\u0001\u{fffd}\\t\\n\",\"stream\":\"stderr\",\"time\":\"1970-01-01T00:00:00.000000000Z\"}\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    proptest! {
        #[test]
        fn splitting_neither_loses_nor_duplicates_bytes(chunks in proptest::collection::vec(proptest::collection::vec(
            prop_oneof![Just(b'\n'), any::<u8>(), Just(b'x')], 0..9000), 0..8)) {
            let views: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
            let lines = split(&views);
            prop_assert_eq!(lines.concat(), chunks.concat());
            for line in &lines {
                prop_assert!(line.len() <= MAX_LINE + 1);
                prop_assert!(!line[..line.len() - 1].contains(&b'\n'));
                let mut out = Vec::new();
                write_line(line, Stream::Stdout, b"", 1, &mut out);
                let value: serde_json::Value = serde_json::from_slice(&out).unwrap();
                let expected = String::from_utf8_lossy(line);
                prop_assert_eq!(value["log"].as_str(), Some(expected.as_ref()));
            }
        }
    }

    #[test]
    fn cri_records_mark_fragments_and_keep_bytes() {
        let mut out = Vec::new();
        Format::Cri.write(b"a \xff", Stream::Stderr, 1_000_000_001, &mut out);
        Format::Cri.write(b"\n", Stream::Stdout, 1_000_000_001, &mut out);

        let expected = b"1970-01-01T00:00:01.000000001Z stderr P a \xff\n1970-01-01T00:00:01.000000001Z stdout F \n";
        assert_eq!(out, expected);
    }
}
