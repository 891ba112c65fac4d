//! Parses one line of a json-file log. Lines in the exact format of Orca's shim take a fast path, and others go through
//! a JSON parser. Pure.

use std::collections::BTreeMap;

use memchr::memchr2;
use model::{Timestamp, rfc3339};
use serde::Deserialize;

/// The maximum length of an encoded line, in bytes. It covers 16 KiB of output, escaped to at most six bytes per byte,
/// plus the rest of the JSON object. Orca's shim never writes longer lines.
pub const MAX_LINE_BYTES: usize = 256 * 1024;

const HEAD: &[u8] = br#"{"log":""#;
const TIME: &[u8] = br#","time":""#;
const END: &[u8] = br#""}"#;
/// The length of a UTC timestamp with nine fractional digits.
const TIMESTAMP_LEN: usize = "2006-01-02T15:04:05.999999999Z".len();

/// A line of output, or one part of a line that was too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// The time at which the output was written.
    pub at: Timestamp,
    /// The same time as text, in UTC with nine fractional digits.
    pub stamp: &'a [u8],
    /// Whether the output came from standard error.
    pub stderr: bool,
    /// The output, including its trailing newline if it has one.
    pub text: &'a [u8],
    /// The line's labels, environment variables and tag as a JSON object. Empty if there are none.
    pub attrs: &'a [u8],
}

/// A log line parser that reuses its buffers and caches the last timestamp.
#[derive(Debug, Default)]
pub struct Decoder {
    text: Vec<u8>,
    stamp: Vec<u8>,
    at: Timestamp,
    attrs: Vec<u8>,
}

/// The fields that the fast-path parser extracts from a log line, apart from its text.
struct FastFields<'a> {
    stderr: bool,
    stamp: &'a [u8],
    attrs: &'a [u8],
}

/// A log line in Docker's json-file format.
#[derive(Deserialize)]
struct Encoded {
    log: String,
    stream: String,
    time: String,
    #[serde(default)]
    attrs: BTreeMap<String, String>,
}

impl Decoder {
    /// Parses one line of the file, given without its newline. Returns `None` if the line is corrupt.
    pub fn decode<'a>(&'a mut self, line: &'a [u8]) -> Option<Line<'a>> {
        self.text.clear();
        let Some(found) = read_fast(line, &mut self.text) else { return self.decode_slowly(line) };
        // Lines that the shim got from a single read share a timestamp, so parse it only when it changes.
        if self.stamp != found.stamp {
            self.at = rfc3339::parse(found.stamp).ok()?;
            self.stamp.clear();
            self.stamp.extend_from_slice(found.stamp);
        }
        let FastFields { stderr, stamp, attrs } = found;
        Some(Line { at: self.at, stamp, stderr, text: &self.text, attrs })
    }

    fn decode_slowly(&mut self, line: &[u8]) -> Option<Line<'_>> {
        let Encoded { log, stream, time, attrs } = serde_json::from_slice(line).ok()?;
        let stderr = match stream.as_str() {
            "stdout" => false,
            "stderr" => true,
            _ => return None,
        };
        self.at = rfc3339::parse(time.as_bytes()).ok()?;
        self.stamp = self.at.to_rfc3339().into_bytes();
        self.text = log.into_bytes();
        self.attrs = if attrs.is_empty() { Vec::new() } else { serde_json::to_vec(&attrs).ok()? };
        Some(Line { at: self.at, stamp: &self.stamp, stderr, text: &self.text, attrs: &self.attrs })
    }
}

fn read_fast<'a>(line: &'a [u8], text: &mut Vec<u8>) -> Option<FastFields<'a>> {
    let body = line.strip_prefix(HEAD)?;
    let (body, tail) = body.split_at(body.len().checked_sub(TIME.len() + TIMESTAMP_LEN + END.len())?);
    let stamp = tail.strip_prefix(TIME)?.strip_suffix(END)?;
    if !stamp.ends_with(b"Z") {
        return None;
    }

    let rest = unescape(body, text)?;
    let (stderr, rest) = match rest.strip_prefix(br#"","stream":"stdout""#) {
        Some(rest) => (false, rest),
        None => (true, rest.strip_prefix(br#"","stream":"stderr""#)?),
    };
    let attrs = if rest.is_empty() { rest } else { rest.strip_prefix(br#","attrs":"#)? };

    // The attributes are fully parsed only when a caller needs them.
    let is_object = attrs.starts_with(b"{") && attrs.ends_with(b"}");
    (attrs.is_empty() || is_object).then_some(FastFields { stderr, stamp, attrs })
}

/// Unescapes the JSON string at the start of `body` into `text`, and returns the rest from the closing quote on.
/// Returns `None` for escapes that the shim does not write.
fn unescape<'a>(body: &'a [u8], text: &mut Vec<u8>) -> Option<&'a [u8]> {
    let mut rest = body;
    loop {
        let at = memchr2(b'"', b'\\', rest)?;
        text.extend_from_slice(&rest[..at]);
        if rest[at] == b'"' {
            return Some(&rest[at..]);
        }

        let (byte, length) = match *rest.get(at + 1)? {
            b'n' => (b'\n', 2),
            b't' => (b'\t', 2),
            b'r' => (b'\r', 2),
            byte @ (b'"' | b'\\') => (byte, 2),
            b'u' => (decode_ascii_escape(rest.get(at + 2..at + 6)?)?, 6),
            _ => return None,
        };

        text.push(byte);
        rest = &rest[at + length..];
    }
}

/// Decodes the four hexadecimal digits of a `\u` escape. Returns `None` unless the character is ASCII.
fn decode_ascii_escape(digits: &[u8]) -> Option<u8> {
    let text = std::str::from_utf8(digits.strip_prefix(b"00")?).ok()?;
    u8::from_str_radix(text, 16).ok().filter(u8::is_ascii)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn owned(line: &[u8]) -> Option<(i64, String, bool, Vec<u8>, String)> {
        let mut decoder = Decoder::default();
        let line = decoder.decode(line)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Some((line.at.0, text(line.stamp), line.stderr, line.text.to_vec(), text(line.attrs)))
    }

    #[test]
    fn parses_orca_and_docker_lines() {
        let stamp = "2026-11-24T12:39:59.999999999Z";
        let at = 1_795_523_999_999_999_999;
        let ours =
            br#"{"log":"a\u0001\t\"\n","stream":"stderr","attrs":{"x":"y"},"time":"2026-11-24T12:39:59.999999999Z"}"#;
        let expected = (at, stamp.to_owned(), true, b"a\x01\t\"\n".to_vec(), r#"{"x":"y"}"#.to_owned());
        assert_eq!(owned(ours), Some(expected));
        // Docker omits trailing zeros in the fraction and escapes more characters.
        let theirs = br#"{"log":"\u003ca\u00e4\ud83d\ude00\n","stream":"stdout","time":"2026-11-24T12:39:59.5Z"}"#;
        let stamp = "2026-11-24T12:39:59.500000000Z".to_owned();
        let expected = (1_795_523_999_500_000_000, stamp, false, "<aä😀\n".into(), String::new());
        assert_eq!(owned(theirs), Some(expected));
    }

    #[test]
    fn shim_output_takes_the_fast_path() {
        for line in [
            r#"{"log":"plain\n","stream":"stdout","time":"2026-11-24T12:39:59.999999999Z"}"#,
            r#"{"log":"\u001b[1mä\\\n","stream":"stderr","attrs":{"a":"b"},"time":"2026-11-24T12:39:59.999999999Z"}"#,
        ] {
            assert!(read_fast(line.as_bytes(), &mut Vec::new()).is_some(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn encoded_lines_round_trip(nanos in 0i64..i64::MAX, log: String, stderr: bool) {
            let stamp = Timestamp(nanos).to_rfc3339();
            let stream = if stderr { "stderr" } else { "stdout" };
            let line = serde_json::json!({"log": log, "stream": stream, "time": stamp}).to_string();
            prop_assert_eq!(owned(line.as_bytes()), Some((nanos, stamp, stderr, log.into_bytes(), String::new())));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>, middle in r#"[\\"nu0-9a-f{},:]{0,40}"#) {
            let _ = owned(&bytes);
            let _ = owned(format!(r#"{{"log":"{middle}","time":"2026-11-24T12:39:59.999999999Z"}}"#).as_bytes());
        }
    }
}
