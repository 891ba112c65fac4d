//! Searches log lines and removes their escape sequences. Pure.

use client::log_mux::Line;
use regex::{Regex, RegexBuilder};
use serde::Serialize;

use crate::error::{ApiError, Result};

/// A line is truncated to this many bytes after it has been searched.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// The maximum number of style changes, and of highlights, in one line.
const MAX_SPANS: usize = 256;
/// The maximum size of a compiled search, in bytes.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// Matches everything that is not printable text. Grammar: ECMA-48, sections 5.3 to 5.6.
const CONTROLS: &str = r"(?x)
      \x1b\[ (?<sgr> [0-9;:]{0,64} ) m                # colours and attributes
    | (?: \x1b\[ | \x9b ) [0-?]* [\x20-/]* [@-~]?     # other control sequences
    | \x1b[\]PX^_] [^\x07\x1b\x9c]*                   # control strings, such as titles and links
    | \x1b [\x20-/]* [0-~]?                           # other escape sequences
    | [\x00-\x08\x0a-\x1f\x7f-\x9f]                   # control characters other than tab
    | [\u2028-\u202e\u2066-\u2069]                    # line separators and changes of text direction
";

/// A line as the browser shows it. Offsets count UTF-16 code units, as JavaScript does.
#[derive(Debug, Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Entry {
    /// RFC 3339 with nine fractional digits, which sorts as text. Milliseconds are too coarse to merge by.
    pub time: String,
    pub text: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub stderr: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub truncated: bool,
    /// The offset and the parameters of each SGR (Select Graphic Rendition) sequence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub styles: Vec<(usize, String)>,
    /// The start and end of each match of the search.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub marks: Vec<(usize, usize)>,
    /// The name of the removed task that wrote the line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub task: Option<String>,
}

impl Entry {
    /// Estimates the memory that the entry uses, in bytes.
    pub fn size(&self) -> usize {
        let task = self.task.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.time.len() + self.text.len() + task + 64 * (self.styles.len() + self.marks.len())
    }
}

/// Converts the lines that match a search to entries.
pub struct Formatter {
    controls: Regex,
    search: Option<Regex>,
}

impl Formatter {
    /// Compiles a search, which ignores case. Returns status 400 if it is invalid or too large.
    pub fn new(search: Option<&str>, is_regex: bool) -> Result<Self> {
        let compile = |search: &str| {
            let pattern = if is_regex { search.to_owned() } else { regex::escape(search) };
            RegexBuilder::new(&pattern).case_insensitive(true).size_limit(MAX_REGEX_BYTES).build()
        };
        let search = search.map(compile).transpose().map_err(|error| {
            // The earlier lines of the message repeat the pattern.
            let message = error.to_string();
            let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
            ApiError::bad_request(format!("invalid regular expression: {reason}"))
        })?;
        Ok(Self { controls: Regex::new(CONTROLS).map_err(ApiError::internal)?, search })
    }

    /// Converts a line. Returns `None` if its visible text does not match the search.
    pub fn format(&self, line: &Line) -> Option<Entry> {
        let (mut text, styles) = self.strip(String::from_utf8_lossy(line.text()).trim_end_matches(['\r', '\n']));
        if self.search.as_ref().is_some_and(|search| !search.is_match(&text)) {
            return None;
        }
        let truncated = text.len() > MAX_TEXT_BYTES;
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.shrink_to_fit();
        let time = String::from_utf8_lossy(line.time()).into_owned();
        let marks = self.marks(&text);
        let task = line.origin.as_ref().map(|origin| match origin.member.as_str() {
            "" => origin.name.clone(),
            member => format!("{}.{member}", origin.name),
        });
        Some(Entry { time, text, stderr: line.stderr, truncated, styles, marks, task })
    }

    fn strip(&self, raw: &str) -> (String, Vec<(usize, String)>) {
        if !self.controls.is_match(raw) {
            return (raw.to_owned(), Vec::new());
        }

        let mut text = String::new();
        let mut styles = Vec::new();
        let mut end = 0;
        let mut offset = 0;
        for captures in self.controls.captures_iter(raw) {
            let control = captures.get_match();
            let visible = &raw[end..control.start()];
            text.push_str(visible);
            (end, offset) = (control.end(), offset + utf16_len(visible));
            if let Some(sgr) = captures.name("sgr").filter(|_| styles.len() < MAX_SPANS) {
                styles.push((offset, sgr.as_str().to_owned()));
            }
        }

        text.push_str(&raw[end..]);
        (text, styles)
    }

    fn marks(&self, text: &str) -> Vec<(usize, usize)> {
        let Some(search) = &self.search else { return Vec::new() };
        let mut marks = Vec::new();
        let mut end = 0;
        let mut offset = 0;
        for found in search.find_iter(text).take(MAX_SPANS).filter(|found| !found.is_empty()) {
            let start = offset + utf16_len(&text[end..found.start()]);
            (end, offset) = (found.end(), start + utf16_len(found.as_str()));
            marks.push((start, offset));
        }
        marks
    }
}

fn utf16_len(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.encode_utf16().count() }
}

#[cfg(test)]
mod tests {
    use api::node::LogRun;
    use client::log_mux::LineSplitter;

    use super::*;

    fn format(search: Option<&str>, is_regex: bool, text: &str) -> Option<Entry> {
        let lines = LineSplitter::default().split(&LogRun {
            stderr: false,
            origin: None,
            text: format!("1 {text}\n").into_bytes(),
        });
        Formatter::new(search, is_regex).unwrap().format(&lines[0])
    }

    #[test]
    fn only_text_and_colours_remain() {
        let raw = "\x1b]0;title\x07a\x1b[2J\x1b[1;31mb\x1b]8;;http://x\x1b\\c\x1bc\x08\r\u{202e}\u{9b}6n\td\x1b[m\x1b[";
        let entry = format(None, false, raw).unwrap();
        assert_eq!(entry.text, "abc\td");
        assert_eq!(entry.styles, [(1, "1;31".into()), (5, String::new())]);
    }

    #[test]
    fn search_matches_visible_text_at_utf16_offsets() {
        let raw = "🐋 E\x1b[31mRR a.c err";
        assert_eq!(format(Some("err"), false, raw).unwrap().marks, [(3, 6), (11, 14)]);
        assert!(format(Some("31m"), false, raw).is_none());
        assert!(format(Some("e.r"), false, raw).is_none());
        assert!(format(Some("e.r$"), true, raw).is_some());
        assert_eq!(
            Formatter::new(Some("("), true).err().unwrap().message,
            "invalid regular expression: unclosed group"
        );
    }

    #[test]
    fn long_line_is_searched_in_full_and_then_bounded() {
        let raw = format!("{}{}end", "\x1b[1m".repeat(1000), "€".repeat(MAX_TEXT_BYTES));
        let entry = format(Some("end"), false, &raw).unwrap();
        assert_eq!((entry.truncated, entry.text.len(), entry.styles.len()), (true, MAX_TEXT_BYTES - 1, MAX_SPANS));
    }
}
