//! Quoting and variable expansion: splits an argument into words and expands `$name` with shell-style operators.

use std::cell::Cell;

use super::Reason;
use super::glob::ShellPattern;

/// Maximum nesting depth of `${…}` expressions.
const DEPTH_LIMIT: usize = 8;
/// Maximum size in bytes of the variable expansions in one instruction, and of all variable values in one stage.
/// Without a limit, repeating `ARG A=$A$A` would double the size on every line.
const VALUES_LIMIT: usize = 1 << 20;

/// Fails if `bytes` exceeds the size limit for variables.
pub(super) fn check_size(bytes: usize) -> Result<(), Reason> {
    if bytes > VALUES_LIMIT { Err(format!("variables expand to more than {VALUES_LIMIT} bytes")) } else { Ok(()) }
}

/// Returns the end of the first word in `text`, which is the first whitespace outside quotes.
///
/// # Errors
/// Fails if a quote is not closed.
pub(super) fn word_end(text: &str, escape: char) -> Result<usize, Reason> {
    let mut quote: Option<char> = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => return Ok(at),
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), c) if c == escape => drop(chars.next()),
            _ => {}
        }
    }

    match quote {
        Some(open) => Err(format!("quote {open} is not closed")),
        None => Ok(text.len()),
    }
}

/// Splits `text` at whitespace outside quotes. The words keep their quotes and escapes, which [`Expander::expand_word`]
/// removes.
///
/// # Errors
/// Fails if a quote is not closed.
pub(super) fn split(text: &str, escape: char) -> Result<Vec<String>, Reason> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = word_end(rest, escape)?;
        words.push(rest[..end].to_owned());
        rest = rest[end..].trim_start();
    }
    Ok(words)
}

/// Removes quotes and escapes from a word without expanding variables.
pub(super) fn unquoted(word: &str, escape: char) -> String {
    let mut out = String::with_capacity(word.len());
    let mut quote = None;
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), c) if c == escape => out.extend(chars.next()),
            (_, c) => out.push(c),
        }
    }
    out
}

/// Removes quotes and escapes and expands variables, for one instruction.
pub struct Expander<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    escape: char,
    /// Total number of bytes that variables have expanded to so far.
    expanded_bytes: Cell<usize>,
}

/// The parts of a `${name<operator>word}` expression, with the variable's value.
struct Braced<'a> {
    name: &'a str,
    value: Option<String>,
    operator: &'a str,
    word: &'a str,
}

impl<'a> Expander<'a> {
    /// Creates an expander with the given variable lookup and escape character.
    pub fn new(lookup: &'a dyn Fn(&str) -> Option<String>, escape: char) -> Expander<'a> {
        Expander { lookup, escape, expanded_bytes: Cell::new(0) }
    }

    /// Creates an expander in which no variables are set.
    pub(super) fn without_variables(escape: char) -> Expander<'static> {
        Expander::new(&|_| None, escape)
    }

    /// Expands one word and removes its quotes. Unset variables expand to the empty string.
    ///
    /// # Errors
    /// Fails on an unclosed quote or brace, an unknown operator, or `${name:?message}` with an unset variable.
    pub fn expand_word(&self, text: &str) -> Result<String, Reason> {
        self.expand(text, 0, true)
    }

    /// Expands the text of a heredoc, in which quotes are literal.
    ///
    /// # Errors
    /// See [`Expander::expand_word`].
    pub fn expand_heredoc(&self, text: &str) -> Result<String, Reason> {
        self.expand(text, 0, false)
    }

    /// Expands each word and drops the empty results.
    pub(super) fn expand_words<'t>(&self, words: impl IntoIterator<Item = &'t String>) -> Result<Vec<String>, Reason> {
        let words: Result<Vec<String>, Reason> = words.into_iter().map(|word| self.expand_word(word)).collect();
        Ok(words?.into_iter().filter(|word| !word.is_empty()).collect())
    }

    fn expand(&self, text: &str, depth: usize, quotes: bool) -> Result<String, Reason> {
        if depth > DEPTH_LIMIT {
            return Err(format!("variables nest deeper than {DEPTH_LIMIT} levels"));
        }

        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        let mut double_quoted = false;
        while let Some(c) = rest.chars().next() {
            rest = &rest[c.len_utf8()..];
            match c {
                '"' if quotes => double_quoted = !double_quoted,
                '\'' if quotes && !double_quoted => {
                    let (literal, after) = rest.split_once('\'').ok_or("quote ' is not closed")?;
                    out.push_str(literal);
                    rest = after;
                }
                c if c == self.escape => rest = self.unescape(rest, double_quoted || !quotes, &mut out),
                '$' => {
                    let (value, after) = self.variable(rest, depth)?;
                    out.push_str(&value);
                    rest = after;
                }
                c => out.push(c),
            }
        }

        if double_quoted {
            return Err("quote \" is not closed".to_owned());
        }
        Ok(out)
    }

    /// Handles the character after an escape. Inside double quotes, only `"`, `$` and the escape character can be
    /// escaped.
    fn unescape<'t>(&self, rest: &'t str, double_quoted: bool, out: &mut String) -> &'t str {
        let Some(next) = rest.chars().next() else {
            out.push(self.escape);
            return rest;
        };
        if double_quoted && !(matches!(next, '"' | '$') || next == self.escape) {
            out.push(self.escape);
        }
        out.push(next);
        &rest[next.len_utf8()..]
    }

    /// Expands the variable at the start of `text`, which follows a `$`. Returns its value and the remaining text.
    fn variable<'t>(&self, text: &'t str, depth: usize) -> Result<(String, &'t str), Reason> {
        let (value, rest) = self.value(text, depth)?;
        self.expanded_bytes.set(self.expanded_bytes.get().saturating_add(value.len()));
        check_size(self.expanded_bytes.get()).map(|()| (value, rest))
    }

    fn value<'t>(&self, text: &'t str, depth: usize) -> Result<(String, &'t str), Reason> {
        if let Some(braced) = text.strip_prefix('{') {
            let end = self.closing_brace(braced).ok_or("missing closing brace: ${ is not closed")?;
            return Ok((self.braced(&braced[..end], depth)?, &braced[end + 1..]));
        }

        let end = name_length(text);
        if end > 0 {
            return Ok(((self.lookup)(&text[..end]).unwrap_or_default(), &text[end..]));
        }

        // Special shell parameters such as `$1` and `$@` expand to nothing.
        match text.chars().next() {
            Some(c) if c.is_ascii_digit() || "@*#?-!".contains(c) => Ok((String::new(), &text[1..])),
            _ => Ok(("$".to_owned(), text)),
        }
    }

    fn closing_brace(&self, text: &str) -> Option<usize> {
        let mut depth = 0;
        let mut chars = text.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                c if c == self.escape => drop(chars.next()),
                '{' => depth += 1,
                '}' if depth == 0 => return Some(at),
                '}' => depth -= 1,
                _ => {}
            }
        }
        None
    }

    fn braced(&self, text: &str, depth: usize) -> Result<String, Reason> {
        let end = name_length(text);
        if end == 0 {
            return Err(format!("${{{text}}} has no variable name"));
        }

        let (name, modifier) = text.split_at(end);
        let value = (self.lookup)(name);
        if modifier.is_empty() {
            return Ok(value.unwrap_or_default());
        }

        const OPERATORS: [&str; 12] = [":-", ":+", ":?", "-", "+", "?", "##", "#", "%%", "%", "//", "/"];
        let operator = OPERATORS.into_iter().find(|operator| modifier.starts_with(operator));
        let Some(operator) = operator else {
            let known = "- + ? (each with an optional leading colon), # ## % %% / //";
            return Err(format!("${{{text}}} has an unsupported modifier: {known} are supported"));
        };
        let word = &modifier[operator.len()..];
        self.operate(Braced { name, value, operator, word }, depth + 1)
    }

    fn operate(&self, braced: Braced<'_>, depth: usize) -> Result<String, Reason> {
        let Braced { name, value, operator, word } = braced;
        let is_set = match operator.starts_with(':') {
            true => value.as_deref().is_some_and(|value| !value.is_empty()),
            false => value.is_some(),
        };
        let value = value.unwrap_or_default();

        match operator {
            ":-" | "-" if is_set => Ok(value),
            ":-" | "-" => self.expand(word, depth, true),
            ":+" | "+" if is_set => self.expand(word, depth, true),
            ":+" | "+" => Ok(String::new()),
            ":?" | "?" if is_set => Ok(value),
            ":?" | "?" => {
                let message = self.expand(word, depth, true)?;
                let message = if message.is_empty() { "is not allowed to be unset".to_owned() } else { message };
                Err(format!("{name}: {message}"))
            }
            "//" | "/" => {
                let (pattern, replacement) = self.split_replacement(word);
                let pattern = ShellPattern::new(&self.pattern(pattern, depth)?, self.escape);
                pattern.replace(&value, &self.expand(replacement, depth, true)?, operator == "//")
            }
            _ => {
                let pattern = ShellPattern::new(&self.pattern(word, depth)?, self.escape);
                let longest = operator.len() == 2;
                match operator.starts_with('#') {
                    true => pattern.without_prefix(&value, longest),
                    false => pattern.without_suffix(&value, longest),
                }
            }
        }
    }

    /// Expands the variables in a pattern and preserves its escapes.
    fn pattern(&self, text: &str, depth: usize) -> Result<String, Reason> {
        if depth > DEPTH_LIMIT {
            return Err(format!("variables nest deeper than {DEPTH_LIMIT} levels"));
        }

        let mut out = String::new();
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            rest = &rest[c.len_utf8()..];
            match c {
                c if c == self.escape => {
                    out.push(c);
                    if let Some(next) = rest.chars().next() {
                        out.push(next);
                        rest = &rest[next.len_utf8()..];
                    }
                }
                '$' => {
                    let (value, after) = self.variable(rest, depth)?;
                    out.push_str(&value);
                    rest = after;
                }
                c => out.push(c),
            }
        }
        Ok(out)
    }

    /// Splits `pattern/replacement` at the first unescaped slash.
    fn split_replacement<'t>(&self, text: &'t str) -> (&'t str, &'t str) {
        let mut chars = text.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                c if c == self.escape => drop(chars.next()),
                '/' => return (&text[..at], &text[at + 1..]),
                _ => {}
            }
        }
        (text, "")
    }
}

fn name_length(text: &str) -> usize {
    let digit_first = text.starts_with(|c: char| c.is_ascii_digit());
    if digit_first { 0 } else { text.bytes().take_while(|b| b.is_ascii_alphanumeric() || *b == b'_').count() }
}
