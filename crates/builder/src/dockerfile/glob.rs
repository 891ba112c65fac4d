//! Shell patterns for variable operators such as `${name#pattern}`.

use super::Reason;

/// Maximum number of steps for one pattern match. A value and pattern that could need more steps are rejected.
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
            super::check_size(out.len())?;
            at += count;
            if !all {
                break;
            }
        }

        out.extend(&chars[at..]);
        Ok(out)
    }
}
