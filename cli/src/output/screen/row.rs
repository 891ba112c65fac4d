//! The rows of the live region, and text measured in terminal cells. Pure.

use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;
use unicode_width::UnicodeWidthChar;

use crate::output::safe::SafeText;
use crate::output::table::printable;

const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];

/// The cells of a mark and of the spaces around it.
pub const MARK_WIDTH: usize = 3;

/// Decides which rows stay when not all fit. Later variants stay longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    Finished,
    Detail,
    Active,
    Pinned,
}

/// The symbol at the start of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// A spinner that has turned for this long.
    Working(Duration),
    Done,
    Failed,
    /// Neither a success nor a failure, and no longer followed.
    Halted,
}

/// One line of a view. Its text may be untrusted.
#[derive(Debug, Clone)]
pub struct Row {
    pub priority: Priority,
    pub mark: Option<Mark>,
    pub text: String,
    /// A short text, such as a time, that stays visible when `text` is truncated.
    pub suffix: String,
}

impl Row {
    /// Creates a row that has only text.
    pub fn new(priority: Priority, text: String) -> Self {
        Self { priority, mark: None, text, suffix: String::new() }
    }

    /// Renders the row in at most `columns` cells.
    pub(super) fn render(&self, mut columns: usize, is_coloured: bool) -> SafeText {
        let mut line = SafeText::default();
        if let Some(mark) = self.mark.filter(|_| columns >= MARK_WIDTH) {
            let (colour, symbol): (u8, &str) = match mark {
                Mark::Working(time) => (33, SPINNER[time.subsec_millis() as usize / 100]),
                Mark::Done => (32, "✔"),
                Mark::Failed => (31, "✘"),
                Mark::Halted => (33, "-"),
            };
            match is_coloured {
                true => line.push(" ").coloured(colour, symbol).push(" "),
                false => line.push(" ").push(symbol).push(" "),
            };
            columns -= MARK_WIDTH;
        }

        let suffix = truncate(&self.suffix, columns / 2);
        line.push(&truncate(&self.text, columns - width(&suffix))).push(&suffix);
        line
    }
}

fn cells(c: char) -> usize {
    // On some terminals, the emoji selector widens the character before it.
    if c == '\u{fe0f}' { 1 } else { c.width().unwrap_or(1) }
}

/// Returns the number of cells that `text` occupies.
pub fn width(text: &str) -> usize {
    text.chars().map(cells).sum()
}

/// Splits `text` after the last character that fits in `columns` cells.
fn split(text: &str, columns: usize) -> (&str, &str) {
    let mut used = 0;
    for (at, c) in text.char_indices() {
        used += cells(c);
        if used > columns {
            return text.split_at(at);
        }
    }
    (text, "")
}

/// Makes `text` printable and at most `columns` cells wide. An ellipsis marks the loss of anything but padding.
fn truncate(text: &str, columns: usize) -> String {
    let text = printable(text);
    let (start, rest) = split(&text, columns);
    if columns == 0 || rest.trim().is_empty() {
        start.to_owned()
    } else {
        format!("{}…", split(start, columns - 1).0)
    }
}

/// Truncates or pads `text` to exactly `columns` cells.
pub fn fill(text: &str, columns: usize) -> String {
    let text = truncate(text, columns);
    format!("{text}{}", " ".repeat(columns - width(&text)))
}

/// Breaks `text` into lines of `columns` cells.
pub fn wrap(mut text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(first) = text.chars().next() {
        let (line, rest) = split(text, columns.max(cells(first)));
        lines.push(line.to_owned());
        text = rest;
    }
    lines
}

/// Like [`wrap`], but breaks between words where it can.
pub fn wrap_words(text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| width(line) + 1 + width(word) <= columns) {
            Some(line) => line.extend([" ", word]),
            None => lines.extend(wrap(word, columns)),
        }
    }
    lines
}

/// Applies [`wrap_words`] to each line, except to indented ones, and to those with a command that must stay whole.
pub(super) fn wrap_sentences(text: &str, columns: usize) -> String {
    let wrap_line = |line: &str| {
        let stays = line.starts_with(' ') || line.contains('`');
        if stays { line.to_owned() } else { wrap_words(line, columns).join("\n") }
    };
    Vec::from_iter(text.lines().map(wrap_line)).join("\n")
}

/// Returns a line of a program's output without its control sequences, and without text that it has overwritten.
pub fn visible_text(line: &str) -> String {
    static SEQUENCE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\x1b\[[0-?]*[ -/]*[@-~]?").expect("the pattern is valid"));

    let line = SEQUENCE.replace_all(line, "");
    line.rsplit('\r').find(|part| !part.is_empty()).unwrap_or_default().replace('\t', "    ")
}
