//! Splits a Dockerfile into logical lines. Handles parser directives, comments, line continuations and heredocs.

use model::text::{Lossy, TextError};
use serde_json::Value;

use super::lint_config::LintConfig;
use super::{ParseError, Reason, Span};

/// Maximum size of a Dockerfile, in bytes.
pub const SIZE_LIMIT: usize = build_client::DOCKERFILE_SIZE_LIMIT;

/// The parser directives at the top of a Dockerfile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directives {
    /// The escape and line continuation character: `\` or a backtick.
    pub escape: char,
    /// The frontend requested with `# syntax=`. Orca always uses its built-in frontend.
    pub syntax: Option<String>,
    /// The `# check=` directive: which rules to skip, and whether findings are errors.
    pub check: Option<LintConfig>,
}

/// A here-document that follows an instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heredoc {
    /// The delimiter. For COPY and ADD, it is also the name of the created file.
    pub name: String,
    /// Whether variables in the content are expanded. This is the case if the delimiter is unquoted.
    pub expand: bool,
    /// Whether leading tabs are stripped from each line (`<<-`).
    pub chomp: bool,
    /// The content as text for a shell, with LF after every line.
    pub content: String,
    /// The content with its original line ends.
    pub bytes: Vec<u8>,
}

/// One instruction, with continuation lines joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) span: Span,
    pub(super) text: String,
    pub(super) heredocs: Vec<Heredoc>,
    /// The instruction's last line number. Set only if the instruction contains an empty continuation line.
    pub(super) empty_continuation: Option<usize>,
}

/// Splits a Dockerfile into its directives and instructions.
///
/// # Errors
/// Fails on invalid text, an invalid or duplicate directive, or an unterminated heredoc.
pub(super) fn split(bytes: &[u8]) -> Result<(Directives, Vec<Line>), ParseError> {
    if bytes.len() > SIZE_LIMIT {
        let message = format!("the Dockerfile has {} bytes, more than the limit of {SIZE_LIMIT}", bytes.len());
        return Err(ParseError::at(Span::line(1), message));
    }

    let invalid_text = |error: TextError| ParseError::at(Span::line(error.line), error.reason);
    let file = Lossy::decode(bytes).map_err(invalid_text)?;
    let original: Vec<&str> = file.text.split_inclusive('\n').collect();
    let raw: Vec<&str> = file.text.lines().map(|line| line.trim_end_matches('\r')).collect();
    let directives = directives(&raw)?;
    let mut lines = Vec::new();
    let mut at = 0;
    while at < raw.len() {
        let first = raw[at].trim_start();
        if first.trim_end().is_empty() || first.starts_with('#') {
            at += 1;
            continue;
        }

        let start = at;
        let (text, after, has_gap) = join(&raw, at, directives.escape);
        file.check(&text, start + 1).map_err(invalid_text)?;
        at = after;
        let span = Span { first: start + 1, last: after };
        let empty_continuation = has_gap.then_some(after);
        let mut line = Line { span, text, heredocs: Vec::new(), empty_continuation };
        if supports_heredocs(&line.text) {
            for heredoc in heredoc_markers(&line.text, directives.escape) {
                let (heredoc, after) = read_heredoc(heredoc, &original, at, start)?;
                file.check(&heredoc.content, at + 1).map_err(invalid_text)?;
                line.heredocs.push(heredoc);
                at = after;
            }
            line.span.last = at;
        }
        lines.push(line);
    }
    Ok((directives, lines))
}

/// Joins the continuation lines of the instruction at line `at`, skipping comments and empty lines. Returns the text,
/// the index of the next line, and whether an empty line was skipped.
fn join(raw: &[&str], mut at: usize, escape: char) -> (String, usize, bool) {
    let mut joined = String::new();
    let mut is_first = true;
    let mut has_gap = false;
    while let Some(line) = raw.get(at) {
        let trimmed = line.trim_start();
        at += 1;
        let is_empty = trimmed.trim_end().is_empty();
        if !is_first && (is_empty || trimmed.starts_with('#')) {
            has_gap |= is_empty;
            continue;
        }

        let line = if is_first { trimmed } else { line };
        is_first = false;
        match strip_continuation(line, escape) {
            Some(part) => joined.push_str(part),
            None => {
                joined.push_str(line);
                break;
            }
        }
    }
    (joined.trim().to_owned(), at, has_gap)
}

/// Returns `line` without its trailing escape character, or `None` if it has no unescaped one.
fn strip_continuation(line: &str, escape: char) -> Option<&str> {
    let before = line.trim_end_matches([' ', '\t']).strip_suffix(escape)?;
    (!before.ends_with(escape)).then_some(before)
}

fn directives(raw: &[&str]) -> Result<Directives, ParseError> {
    let mut found = Directives { escape: '\\', syntax: None, check: None };
    let mut escape_seen = false;
    for (index, line) in raw.iter().enumerate() {
        let Some((key, value)) = directive(line) else { break };
        let span = Span::line(index + 1);
        let twice = || ParseError::at(span, format!("only one {key} parser directive can be used"));
        match key.as_str() {
            "escape" if escape_seen => return Err(twice()),
            "escape" => {
                escape_seen = true;
                found.escape = match value {
                    "\\" => '\\',
                    "`" => '`',
                    _ => return Err(ParseError::at(span, format!("invalid escape {value:?}: it must be ` or \\"))),
                };
            }
            "syntax" if found.syntax.is_some() => return Err(twice()),
            "syntax" => found.syntax = Some(value.to_owned()),
            "check" if found.check.is_some() => return Err(twice()),
            "check" => {
                let checks = LintConfig::parse(value).map_err(|reason| ParseError::at(span, reason))?;
                found.check = Some(checks);
            }
            // An unknown directive is an ordinary comment, and ends the directives.
            _ => break,
        }
    }
    Ok(found)
}

fn directive(line: &str) -> Option<(String, &str)> {
    let (key, value) = line.trim_start().strip_prefix('#')?.split_once('=')?;
    let key = key.trim();
    let value = value.trim();
    let is_word = key.starts_with(|c: char| c.is_ascii_alphabetic()) && key.bytes().all(|b| b.is_ascii_alphanumeric());
    (is_word && !value.is_empty()).then(|| (key.to_ascii_lowercase(), value))
}

fn supports_heredocs(text: &str) -> bool {
    let mut words = text.split_whitespace().map(str::to_ascii_uppercase);
    let mut name = words.next();
    if name.as_deref() == Some("ONBUILD") {
        name = words.next();
    }
    matches!(name.as_deref(), Some("ADD" | "COPY" | "RUN"))
}

/// Returns the heredocs that a line opens, without their content.
pub(super) fn heredoc_markers(text: &str, escape: char) -> Vec<Heredoc> {
    let words = super::expand::split(text, escape);
    join_heredoc_markers(words).iter().filter_map(|word| parse_heredoc_marker(word, escape)).collect()
}

/// Merges `<< NAME` into one word, because it opens a heredoc just like `<<NAME`. An arithmetic shift, as in `$((1 <<
/// 2))`, is left alone.
pub(super) fn join_heredoc_markers(words: Vec<String>) -> Vec<String> {
    let is_bare = |word: &str| matches!(word.trim_start_matches(|c: char| c.is_ascii_digit()), "<<" | "<<-");
    let mut all = Vec::<String>::new();
    let mut is_arithmetic = false;
    for word in words {
        match all.last_mut().filter(|last| is_bare(last) && !is_arithmetic) {
            Some(last) => last.push_str(&word),
            None => {
                is_arithmetic = (is_arithmetic || word.contains("((")) && !word.contains("))");
                all.push(word);
            }
        }
    }
    all
}

fn parse_heredoc_marker(word: &str, escape: char) -> Option<Heredoc> {
    let word = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
    let (chomp, raw) = match word.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, word),
    };
    if raw.is_empty() || raw.contains('<') {
        return None;
    }
    let name = super::expand::unquoted(raw, escape);
    let expand = !raw.contains(['"', '\'']);
    Some(Heredoc { name, expand, chomp, content: String::new(), bytes: Vec::new() })
}

fn read_heredoc(
    mut heredoc: Heredoc,
    raw: &[&str],
    mut at: usize,
    start: usize,
) -> Result<(Heredoc, usize), ParseError> {
    while let Some(line) = raw.get(at) {
        at += 1;
        let text: &str = if heredoc.chomp { line.trim_start_matches('\t') } else { line };
        let line = text.trim_end_matches(['\r', '\n']);
        if line == heredoc.name {
            return Ok((heredoc, at));
        }

        heredoc.bytes.extend_from_slice(text.as_bytes());
        heredoc.content.push_str(line);
        heredoc.content.push('\n');
    }
    let message = format!("unterminated heredoc: missing closing delimiter {:?}", heredoc.name);
    Err(ParseError::at(Span { first: start + 1, last: at }, message))
}

/// Splits an instruction into its keyword and its arguments.
pub(super) fn split_keyword(text: &str) -> (&str, &str) {
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (name, rest.trim())
}

/// The name and optional value of a flag.
pub(super) type Flag = (String, Option<String>);

/// Parses the leading `--name[=value]` flags of an instruction's arguments, and unquotes their values. Returns the
/// flags and the remaining text.
pub(super) fn flags(text: &str, escape: char) -> (Vec<Flag>, &str) {
    let mut flags = Vec::new();
    let mut rest = text.trim_start();
    while let Some(after) = rest.strip_prefix("--") {
        let end = super::expand::word_end(rest, escape);
        let word = &rest[2..end];
        rest = rest[end..].trim_start();
        if after.starts_with(char::is_whitespace) || word.is_empty() {
            break;
        }
        match word.split_once('=') {
            Some((name, value)) => flags.push((name.to_owned(), Some(super::expand::unquoted(value, escape)))),
            None => flags.push((word.to_owned(), None)),
        }
    }
    (flags, rest)
}

/// Parses a JSON array, which a comment may follow. Returns `None` for any other text.
///
/// # Errors
/// Fails if an element is not a string.
pub(super) fn json_form(text: &str) -> Result<Option<Vec<String>>, Reason> {
    let mut arrays = serde_json::Deserializer::from_str(text).into_iter::<Vec<Value>>();
    let Some(Ok(values)) = arrays.next() else { return Ok(None) };
    if text[arrays.byte_offset()..].trim_start().starts_with(|c: char| c != '#') {
        return Ok(None);
    }

    let string = |value| match value {
        Value::String(text) => Ok(text),
        other => Err(format!("when using JSON array syntax, arrays must be comprised of strings only: quote {other}")),
    };
    values.into_iter().map(string).collect::<Result<_, _>>().map(Some)
}
