//! The key sequence that detaches from a container without stopping it. Pure.

use super::ValueError;

/// Docker's default detach sequence: ctrl-p, then ctrl-q.
pub const DEFAULT: &str = "ctrl-p,ctrl-q";

/// The longest accepted sequence, in bytes of text. Matching gets slower with the length.
const MAX_TEXT_BYTES: usize = 256;

/// A matcher for the detach sequence in terminal input. Input that may be the start of the sequence is buffered until
/// the next key decides the match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    keys: Vec<u8>,
    pending: Vec<u8>,
}

impl DetachKeys {
    /// Parses a key sequence such as `ctrl-p,ctrl-q`, `a,b` or `ctrl-@`. Each key is a single character, or `ctrl-`
    /// followed by one of `a-z@[\]^_`. An empty string disables detaching.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let keys: Result<Vec<u8>, ValueError> = match text {
            "" => Ok(Vec::new()),
            text if text.len() > MAX_TEXT_BYTES => Err("the key sequence is too long".into()),
            text => text.split(',').map(key).collect(),
        };
        Ok(Self { keys: keys?, pending: Vec::new() })
    }

    /// Returns the bytes that the keys of the sequence produce.
    pub fn bytes(&self) -> &[u8] {
        &self.keys
    }

    /// Scans `typed` for the detach sequence. Returns the bytes to forward to the container, and whether the sequence
    /// was completed. Bytes after the sequence are discarded.
    pub fn feed(&mut self, typed: &[u8]) -> (Vec<u8>, bool) {
        if self.keys.is_empty() {
            return (typed.to_vec(), false);
        }

        let mut passed = Vec::with_capacity(typed.len());
        for &byte in typed {
            self.pending.push(byte);
            // Keep buffering the longest suffix of the input that is a prefix of the sequence.
            let is_prefix = |from: &usize| self.keys.starts_with(&self.pending[*from..]);
            let from = (0..self.pending.len()).find(is_prefix).unwrap_or(self.pending.len());
            passed.extend(self.pending.drain(..from));
            if self.pending == self.keys {
                self.pending.clear();
                return (passed, true);
            }
        }
        (passed, false)
    }
}

fn key(text: &str) -> Result<u8, ValueError> {
    let error =
        || ValueError::from(format!("unknown key {text:?}: expected characters or ctrl-X, separated by commas"));
    match (text.strip_prefix("ctrl-"), text.as_bytes()) {
        (Some(rest), _) => match rest.as_bytes() {
            [letter @ b'a'..=b'z'] => Ok(letter - b'a' + 1),
            [b'@'] => Ok(0),
            [other @ b'['..=b'_'] => Ok(other - b'[' + 27),
            _ => Err(error()),
        },
        (None, [byte]) if byte.is_ascii() => Ok(*byte),
        _ => Err(error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str) -> DetachKeys {
        DetachKeys::parse(text).unwrap()
    }

    #[test]
    fn parses_key_names() {
        assert_eq!(keys(DEFAULT).keys, [0x10, 0x11]);
        assert_eq!(keys("ctrl-@,a,ctrl-[,ctrl-_").keys, [0, b'a', 27, 31]);
        assert!(keys("").keys.is_empty());
        for bad in ["ctrl-", "ctrl-P", "ab", "a,", ",", "ctrl-1", "é"] {
            assert!(DetachKeys::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sequence_is_detected_across_reads() {
        let mut found = keys(DEFAULT);
        assert_eq!(found.feed(b"ab\x10"), (b"ab".to_vec(), false));
        assert_eq!(found.feed(b"\x11rest"), (Vec::new(), true));
    }

    #[test]
    fn partial_match_is_forwarded_unchanged() {
        let mut found = keys(DEFAULT);
        assert_eq!(found.feed(b"\x10"), (Vec::new(), false));
        assert_eq!(found.feed(b"x"), (b"\x10x".to_vec(), false));
        assert_eq!(found.feed(b"\x10\x10\x11"), (b"\x10".to_vec(), true));
        let mut found = keys("a,a,b");
        assert_eq!(found.feed(b"aaab"), (b"a".to_vec(), true));
        let mut none = keys("");
        assert_eq!(none.feed(b"\x10\x11"), (b"\x10\x11".to_vec(), false));
    }

    #[test]
    fn overlapping_prefixes_lose_no_input() {
        let mut found = keys("a,b,a,c");
        let typed = b"abababacab";
        let (passed, done) = found.feed(typed);
        assert!(done);
        assert_eq!(passed, b"abab");
    }
}
