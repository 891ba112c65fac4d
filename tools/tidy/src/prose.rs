//! Checks comments and Markdown files for stale paths, overlong lines and nonstandard vocabulary.

use std::fs;
use std::path::PathBuf;

use super::source::{files, location, root, rust_files, top_level_directories};

/// rustfmt's `max_width`, which rustfmt does not apply to comments.
const MAX_COLUMNS: usize = 120;

/// Words to avoid, each with the usual term.
const BANNED: &[(&str, &str)] = &[
    ("anew", "again"),
    ("asker", "client"),
    ("askers", "clients"),
    ("foresee", "predict, or dry run"),
    ("foreseen", "predicted"),
    ("foresees", "predicts"),
    ("heed", "honour"),
    ("heeded", "honoured"),
    ("heeds", "honours"),
    ("packet filter", "nftables, or firewall"),
    ("patience", "timeout"),
    ("whoever", "the caller, or any user who"),
];

/// A line of a Markdown file, or a source line that contains only a comment.
struct Line {
    location: String,
    text: String,
}

fn lines(paths: Vec<PathBuf>, keep: impl Fn(&str) -> bool) -> Vec<Line> {
    let mut found = Vec::new();
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let kept = text.lines().enumerate().filter(|(_, line)| keep(line.trim_start()));
        found.extend(kept.map(|(index, line)| Line { location: location(&path, index + 1), text: line.to_owned() }));
    }
    found
}

fn comments() -> Vec<Line> {
    lines(rust_files(), |line| line.starts_with("//"))
}

fn markdown() -> Vec<Line> {
    let top = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap().path());
    let top = top.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let nested = top_level_directories().into_iter().flat_map(|directory| files(&directory, ".md"));
    lines(top.chain(nested).collect(), |_| true)
}

pub fn missing_paths() -> Vec<String> {
    let directories = top_level_directories();
    let doc_comments = lines(rust_files(), |line| line.starts_with("///") || line.starts_with("//!"));
    let mut found = Vec::new();
    for line in markdown().into_iter().chain(doc_comments) {
        for path in quoted_paths(&line.text) {
            let full = root().join(path);
            let is_in_repository = directories.iter().any(|directory| full.starts_with(directory));
            if is_in_repository && !full.exists() {
                found.push(format!("{}: {path} does not exist", line.location));
            }
        }
    }
    found
}

/// Returns the relative paths that `line` has in backticks, without a `:line` or `#anchor` suffix. A path with a glob
/// or a placeholder is cut off before that component.
fn quoted_paths(line: &str) -> Vec<&str> {
    let is_pattern = |part: &str| part.contains(['*', '{', '<', '$', '…']) || is_placeholder(part);
    let words = line.split('`').skip(1).step_by(2).flat_map(str::split_whitespace);
    let paths = words.filter_map(|word| word.split([':', '#']).next());
    let paths = paths.filter(|path| path.contains('/') && !path.starts_with(['/', '.']));
    paths
        .map(|path| {
            let literal = path.split_inclusive('/').take_while(|part| !is_pattern(part));
            &path[..literal.map(str::len).sum::<usize>()]
        })
        .collect()
}

/// Returns whether a path component is in capitals, such as `TARGET` or `NAME.rs`. `README.md` is a real name.
fn is_placeholder(part: &str) -> bool {
    let stem = part.split(['.', '/', '-']).next().unwrap_or_default();
    !stem.is_empty() && stem != "README" && stem.bytes().all(|byte| byte.is_ascii_uppercase())
}

pub fn long_comments() -> Vec<String> {
    let long = comments().into_iter().filter(|line| is_too_long(&line.text));
    long.map(|line| format!("{}: more than {MAX_COLUMNS} columns", line.location)).collect()
}

/// Returns whether a comment line exceeds `MAX_COLUMNS`. Lines with URLs and table rows are exempt, because they cannot
/// be wrapped.
fn is_too_long(comment: &str) -> bool {
    let is_table = comment.trim_start_matches([' ', '/', '!']).starts_with('|');
    comment.chars().count() > MAX_COLUMNS && !comment.contains("://") && !is_table
}

pub fn banned_words() -> Vec<String> {
    let mut found = Vec::new();
    for line in markdown().into_iter().chain(comments()) {
        let banned = banned_in(&line.text).into_iter();
        found.extend(banned.map(|(word, usual)| format!("{}: instead of {word:?}, write: {usual}", line.location)));
    }
    found
}

fn banned_in(line: &str) -> Vec<(&'static str, &'static str)> {
    let words = format!(" {} ", line.to_lowercase().replace(|c: char| !c.is_alphanumeric() && c != '_', " "));
    BANNED.iter().copied().filter(|(word, _)| words.contains(&format!(" {word} "))).collect()
}

#[test]
fn paths_are_extracted_from_backticks() {
    let line = "a/b `crates/net/src/lib.rs:7`, `sh scripts/x` `/etc/hosts` `cli/tests/e*.rs` `chaos-tests/fuzz/corpus/TARGET/` `name`";
    assert_eq!(quoted_paths(line), ["crates/net/src/lib.rs", "scripts/x", "cli/tests/", "chaos-tests/fuzz/corpus/"]);
}

#[test]
fn line_width_check_exempts_urls_and_tables() {
    let filler = "x".repeat(MAX_COLUMNS);
    assert!(is_too_long(&format!("// {filler}")));
    assert!(!is_too_long(&format!("//! | {filler} |")));
    assert!(!is_too_long(&format!("// https://{filler}")));
}

#[test]
fn banned_word_check_matches_only_whole_words() {
    assert_eq!(banned_in("Whoever reads the packet filter.").len(), 2);
    assert_eq!(banned_in("A multitasker, unheeding.").len(), 0);
}
