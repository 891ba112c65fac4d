//! Quoting and variable expansion: splits an argument into words and expands `$name` with shell-style operators.

use std::cell::Cell;

use super::glob::ShellPattern;
use super::{Reason, check_size};

/// Maximum nesting depth of `${…}` expressions.
const DEPTH_LIMIT: usize = 32;
/// Returns the end of the first word in `text`, which is the first whitespace outside quotes. An unclosed quote is
/// an error only when the word is expanded.
pub(super) fn word_end(text: &str, escape: char) -> usize {
    let mut quote: Option<char> = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => return at,
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), c) if c == escape => drop(chars.next()),
            _ => {}
        }
    }
    text.len()
}

/// Splits `text` at whitespace outside quotes. The words keep their quotes and escapes, which [`Expander::expand_word`]
/// removes.
pub(super) fn split(text: &str, escape: char) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let end = word_end(rest, escape);
        words.push(rest[..end].to_owned());
        rest = rest[end..].trim_start();
    }
    words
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

/// How a part of the text is read.
#[derive(Clone, Copy, Default)]
struct Mode {
    /// The number of enclosing `${…}` expressions.
    depth: usize,
    /// In a heredoc, quotes are ordinary characters, and the escape character is always a backslash.
    is_heredoc: bool,
    /// A pattern keeps its escape characters.
    is_pattern: bool,
}

/// An expanded value, and the text after it.
type Scanned<'t> = Result<(String, &'t str), Reason>;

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
        Ok(self.scan(text, Mode::default(), "")?.0)
    }

    /// Expands the text of a heredoc, in which quotes are literal.
    ///
    /// # Errors
    /// See [`Expander::expand_word`].
    pub fn expand_heredoc(&self, text: &str) -> Result<String, Reason> {
        Ok(self.scan(text, Mode { is_heredoc: true, ..Mode::default() }, "")?.0)
    }

    /// Expands each word and drops the empty results.
    pub(super) fn expand_words<'t>(&self, words: impl IntoIterator<Item = &'t String>) -> Result<Vec<String>, Reason> {
        let words: Result<Vec<String>, Reason> = words.into_iter().map(|word| self.expand_word(word)).collect();
        Ok(words?.into_iter().filter(|word| !word.is_empty()).collect())
    }

    /// Expands `text` up to its end, or up to the first character of `stops` that is neither quoted nor escaped.
    fn scan<'t>(&self, text: &'t str, mode: Mode, stops: &str) -> Scanned<'t> {
        let escape = if mode.is_heredoc { '\\' } else { self.escape };
        let mut out = String::new();
        let mut chars = text.chars();
        let mut double_quoted = false;
        while double_quoted || !chars.as_str().starts_with(|c: char| stops.contains(c)) {
            let Some(c) = chars.next() else { break };
            match c {
                '"' if !mode.is_heredoc => double_quoted = !double_quoted,
                '\'' if !mode.is_heredoc && !double_quoted => {
                    let (literal, after) = chars.as_str().split_once('\'').ok_or("quote ' is not closed")?;
                    out.push_str(literal);
                    chars = after.chars();
                }
                '$' => {
                    let (value, after) = self.variable(chars.as_str(), mode)?;
                    out.push_str(&value);
                    chars = after.chars();
                }
                c if c == escape => {
                    // Inside double quotes, only three characters can be escaped.
                    if mode.is_pattern || (double_quoted && !chars.as_str().starts_with(['"', '$', escape])) {
                        out.push(c);
                    }
                    out.extend(chars.next());
                }
                c => out.push(c),
            }
        }

        if double_quoted {
            return Err("quote \" is not closed".to_owned());
        }
        Ok((out, chars.as_str()))
    }

    /// Expands the variable at the start of `text`, which follows a `$`.
    fn variable<'t>(&self, text: &'t str, mode: Mode) -> Scanned<'t> {
        let (value, rest) = match (text.strip_prefix('{'), split_name(text)) {
            (Some(inner), _) => {
                let (value, rest) = self.braced(inner, Mode { depth: mode.depth + 1, is_pattern: false, ..mode })?;
                (value, rest.strip_prefix('}').ok_or("missing closing brace: ${ is not closed")?)
            }
            (None, ("", rest)) => ("$".to_owned(), rest),
            (None, (name, rest)) => ((self.lookup)(name).unwrap_or_default(), rest),
        };

        self.expanded_bytes.set(self.expanded_bytes.get().saturating_add(value.len()));
        check_size(self.expanded_bytes.get()).map(|()| (value, rest))
    }

    /// Expands the expression after `${`, up to its closing brace.
    fn braced<'t>(&self, text: &'t str, mode: Mode) -> Scanned<'t> {
        const OPERATORS: [&str; 12] = [":-", ":+", ":?", "-", "+", "?", "##", "#", "%%", "%", "//", "/"];
        if mode.depth > DEPTH_LIMIT {
            return Err(format!("variables nest deeper than {DEPTH_LIMIT} levels"));
        }

        let shown = || text.split(['}', '\n']).next().unwrap_or_default();
        let (name, rest) = split_name(text);
        if name.is_empty() {
            return Err(format!("${{{}}} has no variable name", shown()));
        }

        let value = (self.lookup)(name);
        if rest.is_empty() || rest.starts_with('}') {
            return Ok((value.unwrap_or_default(), rest));
        }

        let Some(operator) = OPERATORS.into_iter().find(|operator| rest.starts_with(operator)) else {
            let known = "- + ? (each with an optional leading colon), # ## % %% / //";
            return Err(format!("${{{}}} has an unsupported modifier: {known} are supported", shown()));
        };
        let operand = &rest[operator.len()..];
        if operator.starts_with(['#', '%', '/']) {
            return self.apply_pattern(&value.unwrap_or_default(), operator, operand, mode);
        }

        let (word, rest) = self.scan(operand, mode, "}")?;
        Ok((choose(name, value, operator, word)?, rest))
    }

    /// Removes or replaces the part of `value` that the pattern at the start of `text` matches.
    fn apply_pattern<'t>(&self, value: &str, operator: &str, text: &'t str, mode: Mode) -> Scanned<'t> {
        let stops = if operator.starts_with('/') { "/}" } else { "}" };
        let (pattern, rest) = self.scan(text, Mode { is_pattern: true, ..mode }, stops)?;
        let pattern = ShellPattern::new(&pattern, self.escape);
        let is_doubled = operator.len() == 2;

        match operator {
            "#" | "##" => Ok((pattern.without_prefix(value, is_doubled)?, rest)),
            "%" | "%%" => Ok((pattern.without_suffix(value, is_doubled)?, rest)),
            _ => {
                let (replacement, rest) = self.scan(rest.strip_prefix('/').unwrap_or(rest), mode, "}")?;
                Ok((pattern.replace(value, &replacement, is_doubled)?, rest))
            }
        }
    }
}

/// Evaluates the operators `-`, `+` and `?`. After a colon, an empty value counts as unset.
fn choose(name: &str, value: Option<String>, operator: &str, word: String) -> Result<String, Reason> {
    let value = value.filter(|value| !(operator.starts_with(':') && value.is_empty()));
    match (operator.trim_start_matches(':'), value) {
        ("+", Some(_)) | ("-", None) => Ok(word),
        ("+", None) => Ok(String::new()),
        (_, Some(value)) => Ok(value),
        (_, None) if word.is_empty() => Err(format!("{name}: is not allowed to be unset")),
        (_, None) => Err(format!("{name}: {word}")),
    }
}

/// Splits `text` after a variable's name. As in a shell, that may be a number or a special parameter such as `@`.
fn split_name(text: &str) -> (&str, &str) {
    let end = match text.chars().next() {
        Some('0'..='9') => text.find(|c: char| !c.is_ascii_digit()),
        Some('@' | '*' | '#' | '?' | '-' | '$' | '!') => Some(1),
        _ => text.find(|c: char| !c.is_alphanumeric() && c != '_'),
    };
    text.split_at(end.unwrap_or(text.len()))
}
