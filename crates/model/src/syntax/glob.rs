//! Glob patterns with the syntax of Go's `filepath.Match`.

use thiserror::Error;

/// The error returned for a malformed glob pattern. It contains the pattern.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is a malformed pattern")]
pub struct GlobError(String);

/// Returns whether `name` matches `pattern` by the rules of Go's `filepath.Match`. `*` and `?` do not match `/`,
/// `[a-z]` and `[^a]` are character classes, and a backslash escapes.
///
/// # Errors
/// Fails if the pattern is malformed.
pub fn matches(pattern: &[u8], name: &[u8]) -> Result<bool, GlobError> {
    check(pattern)?;
    // Backtracking point: the pattern position after the last `*`, and the end of its match in `name`.
    let mut retry: Option<(usize, usize)> = None;
    let mut p = 0;
    let mut n = 0;
    loop {
        if p < pattern.len() && pattern[p] == b'*' {
            retry = Some((p + 1, n));
            p += 1;
            continue;
        }

        if n < name.len() {
            if let Some((next, length)) = (p < pattern.len()).then(|| match_element(pattern, p, &name[n..])).flatten() {
                (p, n) = (next, n + length);
                continue;
            }
        } else if p == pattern.len() {
            return Ok(true);
        }

        match retry {
            Some((star, from)) if from < name.len() && name[from] != b'/' => {
                retry = Some((star, from + 1));
                (p, n) = (star, from + 1);
            }
            _ => return Ok(false),
        }
    }
}

/// Returns whether `name` matches `pattern`, like [`matches`] but for strings. A malformed pattern matches nothing.
pub fn is_match(pattern: &str, name: &str) -> bool {
    matches(pattern.as_bytes(), name.as_bytes()).unwrap_or(false)
}

/// Matches the pattern element at `p` against the start of `name`. Returns the next pattern position and the number of
/// bytes matched.
fn match_element(pattern: &[u8], p: usize, name: &[u8]) -> Option<(usize, usize)> {
    match pattern[p] {
        b'?' => decode_char(name).filter(|(found, _)| *found != '/').map(|(_, length)| (p + 1, length)),
        b'\\' => (pattern.get(p + 1) == name.first()).then_some((p + 2, 1)),
        b'[' => {
            let (ch, length) = decode_char(name)?;
            let (found, end) = match_class(pattern, p, ch)?;
            (found && ch != '/').then_some((end, length))
        }
        ch => (name.first() == Some(&ch)).then_some((p + 1, 1)),
    }
}

/// Decodes the first character of `text` and returns it with its length. As in Go, an invalid UTF-8 byte counts as one
/// character.
fn decode_char(text: &[u8]) -> Option<(char, usize)> {
    let length = match text.first()? {
        0xc0..=0xdf => 2,
        0xe0..=0xef => 3,
        0xf0.. => 4,
        _ => 1,
    };
    let whole = text.get(..length).and_then(|bytes| std::str::from_utf8(bytes).ok());
    let found = whole.and_then(|text| text.chars().next());
    Some(found.map_or((char::REPLACEMENT_CHARACTER, 1), |found| (found, length)))
}

/// Returns whether the character class at `p` contains `ch`, and the position after the class. Returns `None` if the
/// class is malformed.
fn match_class(pattern: &[u8], p: usize, ch: char) -> Option<(bool, usize)> {
    let mut at = p + 1;
    let negated = pattern.get(at) == Some(&b'^');
    at += usize::from(negated);
    let mut found = false;
    let mut ranges = 0;
    loop {
        if pattern.get(at) == Some(&b']') && ranges > 0 {
            return Some((found != negated, at + 1));
        }
        let (low, next) = class_member(pattern, at)?;
        let mut high = low;
        let mut end = next;
        if pattern.get(next) == Some(&b'-') {
            (high, end) = class_member(pattern, next + 1)?;
        }
        found |= (low..=high).contains(&ch);
        (at, ranges) = (end, ranges + 1);
    }
}

fn class_member(pattern: &[u8], at: usize) -> Option<(char, usize)> {
    let at = match pattern.get(at)? {
        b'-' | b']' => return None,
        b'\\' => at + 1,
        _ => at,
    };
    decode_char(pattern.get(at..)?).map(|(found, length)| (found, at + length))
}

/// Checks that a pattern for [`matches`] is well-formed.
///
/// # Errors
/// Fails on a trailing backslash, or on an empty or unclosed character class.
pub fn check(pattern: &[u8]) -> Result<(), GlobError> {
    let malformed = || GlobError(String::from_utf8_lossy(pattern).into_owned());
    let mut at = 0;
    while let Some(byte) = pattern.get(at) {
        at = match byte {
            b'\\' if at + 1 == pattern.len() => return Err(malformed()),
            b'\\' => at + 2,
            b'[' => match_class(pattern, at, '\0').ok_or_else(malformed)?.1,
            _ => at + 1,
        };
    }
    Ok(())
}

/// Returns whether `path` contains characters that are special to [`matches`].
pub fn is_pattern(path: &[u8]) -> bool {
    path.iter().any(|byte| b"*?[\\".contains(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_wildcards_classes_and_escapes() {
        for (pattern, text) in [
            ("web*", "web1"),
            ("*", ""),
            ("w?b", "web"),
            ("*a*b", "xaab"),
            ("[a-c]x", "bx"),
            ("[^a]x", "bx"),
            ("\\*", "*"),
        ] {
            assert!(is_match(pattern, text), "{pattern} {text}");
        }

        for (pattern, text) in [("web*", "we"), ("w?b", "wb"), ("[a-c]x", "dx"), ("[", "["), ("", "a"), ("[^b]x", "bx")]
        {
            assert!(!is_match(pattern, text), "{pattern} {text}");
        }
    }

    #[test]
    fn glob_wildcards_do_not_match_slashes() {
        assert!(is_match("busy*", "busybox"));
        assert!(is_match("b?sybox:[0-9]*", "busybox:1.36"));
        assert!(is_match("*/*", "a/b"));
        assert!(!is_match("*", "a/b"));
        assert!(!is_match("busy", "busybox"));
        assert!(!is_match("[", "["));
    }
}
