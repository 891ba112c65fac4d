//! Glob matching: shell patterns for variable operators, and Go's `filepath.Match` patterns for file names.

use super::Reason;

/// Maximum number of steps for one match. Larger combinations of value and pattern are rejected.
const WORK_LIMIT: usize = 5_000_000;

/// A pattern of `*`, `?` and literal characters that is matched against parts of a variable's value.
pub(super) struct ShellPattern(Vec<Token>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Any,
    One,
    Char(char),
}

impl ShellPattern {
    pub(super) fn new(text: &str, escape: char) -> ShellPattern {
        let mut tokens = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            tokens.push(match c {
                '*' => Token::Any,
                '?' => Token::One,
                c if c == escape => Token::Char(chars.next().unwrap_or(c)),
                c => Token::Char(c),
            });
        }
        tokens.dedup_by(|a, b| *a == Token::Any && *b == Token::Any);
        ShellPattern(tokens)
    }

    fn check_cost(&self, value: &str, rounds: usize) -> Result<(), Reason> {
        let work = value.len().saturating_mul(self.0.len() + 1).saturating_mul(rounds);
        if work > WORK_LIMIT { Err("the variable's value is too long for pattern matching".to_owned()) } else { Ok(()) }
    }

    /// Returns the lengths of all prefixes of `chars` that match the pattern, computed in one pass.
    fn match_lengths(&self, chars: impl Iterator<Item = char>) -> Vec<usize> {
        let length = self.0.len();
        let mut at = vec![false; length + 1];
        let skip = |at: &mut Vec<bool>| {
            for index in 0..length {
                if at[index] && self.0[index] == Token::Any {
                    at[index + 1] = true;
                }
            }
        };
        at[0] = true;
        skip(&mut at);
        let mut ends = Vec::new();
        if at[length] {
            ends.push(0);
        }
        for (count, c) in chars.enumerate() {
            let mut next = vec![false; length + 1];
            for index in (0..length).filter(|index| at[*index]) {
                match self.0[index] {
                    Token::Any => next[index] = true,
                    Token::One => next[index + 1] = true,
                    Token::Char(ch) if ch == c => next[index + 1] = true,
                    Token::Char(_) => {}
                }
            }
            skip(&mut next);
            at = next;
            if at[length] {
                ends.push(count + 1);
            }
            if !at.contains(&true) {
                break;
            }
        }
        ends
    }

    fn pick(ends: &[usize], longest: bool) -> usize {
        let end = if longest { ends.last() } else { ends.first() };
        end.copied().unwrap_or(0)
    }

    pub(super) fn without_prefix(&self, value: &str, longest: bool) -> Result<String, Reason> {
        self.check_cost(value, 1)?;
        let count = Self::pick(&self.match_lengths(value.chars()), longest);
        Ok(value.chars().skip(count).collect())
    }

    pub(super) fn without_suffix(&self, value: &str, longest: bool) -> Result<String, Reason> {
        self.check_cost(value, 1)?;
        let reversed = ShellPattern(self.0.iter().rev().copied().collect());
        let count = Self::pick(&reversed.match_lengths(value.chars().rev()), longest);
        let all = value.chars().count();
        Ok(value.chars().take(all - count).collect())
    }

    pub(super) fn replace(&self, value: &str, with: &str, all: bool) -> Result<String, Reason> {
        self.check_cost(value, value.len().max(1))?;
        let chars: Vec<char> = value.chars().collect();
        let mut out = String::new();
        let mut at = 0;
        while at < chars.len() {
            let count = Self::pick(&self.match_lengths(chars[at..].iter().copied()), true);
            if count == 0 {
                out.push(chars[at]);
                at += 1;
                continue;
            }
            out.push_str(with);
            super::expand::check_size(out.len())?;
            at += count;
            if !all {
                break;
            }
        }
        out.extend(&chars[at..]);
        Ok(out)
    }
}

/// Returns whether `name` matches `pattern` by the rules of Go's `filepath.Match`. `*` and `?` do not match `/`,
/// `[a-z]` and `[^a]` are character classes, and a backslash escapes.
///
/// # Errors
/// Fails if the pattern is malformed.
pub fn matches(pattern: &[u8], name: &[u8]) -> Result<bool, Reason> {
    check(pattern)?;
    // Backtracking point: the pattern position after the last `*`, and the end of its match in `name`.
    let mut retry: Option<(usize, usize)> = None;
    let (mut p, mut n) = (0, 0);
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
        let (mut high, mut end) = (low, next);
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
pub fn check(pattern: &[u8]) -> Result<(), Reason> {
    let malformed = || format!("{:?} is a malformed pattern", String::from_utf8_lossy(pattern));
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
