//! Formats the Dockerfile lines around an error, as BuildKit does.

use super::Span;

/// Number of context lines before and after the span.
const CONTEXT_LINES: usize = 2;
/// Maximum number of lines in an excerpt.
const MAX_LINES: usize = 20;

/// Formats `NAME:LINE` followed by the lines around `span`. Lines inside the span are marked with `>>>`.
pub fn excerpt(name: &str, text: &str, span: Span) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let first = span.first.saturating_sub(CONTEXT_LINES).max(1);
    let last = (span.last + CONTEXT_LINES).min(lines.len()).min(first + MAX_LINES);
    let rule = "-".repeat(20);
    let mut out = format!("{name}:{}\n{rule}\n", span.first);
    for number in first..=last {
        let mark = if (span.first..=span.last).contains(&number) { ">>>" } else { "   " };
        let line = lines.get(number - 1).copied().unwrap_or_default();
        out.push_str(&format!("{number:4} | {mark} {line}\n"));
    }
    out + &rule
}
