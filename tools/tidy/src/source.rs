//! Finds Rust source files and strips comments, literals and test code from them for the tidy checks.

use std::fs;
use std::path::{Path, PathBuf};

/// Directories with build output or third-party code.
const GENERATED: &[&str] = &["target", "node_modules", "web/dist", "test-results"];

/// Returns the workspace root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_path_buf()
}

/// Returns the directories in the workspace root, except hidden ones and build output.
pub fn top_level_directories() -> Vec<PathBuf> {
    let entries = fs::read_dir(root()).unwrap().map(|entry| entry.unwrap());
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.map(|entry| entry.path()).filter(|path| path.is_dir() && !path.ends_with("target")).collect()
}

/// Returns the directories of the workspace's members, as listed in the root manifest.
pub fn crates() -> Vec<PathBuf> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let (members, _) = manifest.split_once("members = [").unwrap().1.split_once(']').unwrap();
    let found: Vec<PathBuf> = members.split('"').skip(1).step_by(2).map(|member| root().join(member)).collect();
    assert!(found.len() >= 10, "expected at least 10 crates in the workspace");
    found
}

/// Returns every file below `directory` whose name ends with `suffix`, sorted. A missing directory yields no files.
pub fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut found = Vec::new();
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !GENERATED.iter().any(|name| path.ends_with(name)) {
            found.extend(files(&path, suffix));
        } else if path.to_string_lossy().ends_with(suffix) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Returns every Rust file of every crate: sources, tests, fuzz targets and build scripts.
pub fn rust_files() -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = crates().iter().flat_map(|krate| files(krate, ".rs")).collect();
    // Some crates are nested in others, so their files are found twice.
    found.sort();
    found.dedup();
    found
}

/// Formats a location as `path:line`, relative to the workspace root.
pub fn location(path: &Path, line: usize) -> String {
    format!("{}:{line}", path.strip_prefix(root()).unwrap_or(path).display())
}

/// Returns a file's code with comments and literals replaced by spaces. Line numbers are preserved.
pub fn code(path: &Path) -> String {
    blank(&fs::read_to_string(path).unwrap())
}

fn blank(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let mut out = String::with_capacity(text.len());
    let mut at = 0;
    while at < chars.len() {
        match literal_end(&chars, at) {
            Some(end) => {
                out.extend(chars[at..end].iter().map(|c| if *c == '\n' { '\n' } else { ' ' }));
                at = end;
            }
            None => {
                out.push(chars[at]);
                at += 1;
            }
        }
    }
    out
}

/// Returns the end of the comment or literal that starts at `at`, or `None` if none starts there.
fn literal_end(chars: &[char], at: usize) -> Option<usize> {
    // Most characters start neither, and this function sees every character of the repository.
    if !matches!(chars[at], '/' | '"' | '\'' | 'r' | 'b') {
        return None;
    }

    let after = |text: &str| chars[at..].iter().copied().take(text.len()).eq(text.chars());
    let in_word = at > 0 && (chars[at - 1].is_alphanumeric() || chars[at - 1] == '_');
    if after("//") {
        return Some(chars[at..].iter().position(|c| *c == '\n').map_or(chars.len(), |length| at + length));
    }

    if after("/*") {
        let mut end = at + 2;
        while end < chars.len() && !(chars[end - 1] == '*' && chars[end] == '/' && end > at + 2) {
            end += 1;
        }
        return Some((end + 1).min(chars.len()));
    }

    if !in_word && (after("r\"") || after("r#") || after("br\"") || after("br#")) {
        return raw_end(chars, at);
    }

    match chars[at] {
        '"' => Some(quoted_end(chars, at, '"')),
        '\'' if chars.get(at + 1) == Some(&'\\') || chars.get(at + 2) == Some(&'\'') => {
            Some(quoted_end(chars, at, '\''))
        }
        _ => None,
    }
}

fn quoted_end(chars: &[char], at: usize, quote: char) -> usize {
    let mut end = at + 1;
    while end < chars.len() && chars[end] != quote {
        end += if chars[end] == '\\' { 2 } else { 1 };
    }
    (end + 1).min(chars.len())
}

fn raw_end(chars: &[char], at: usize) -> Option<usize> {
    let begin = at + chars[at..].iter().position(|c| *c == 'r')? + 1;
    let hashes = chars[begin..].iter().take_while(|c| **c == '#').count();
    // `r#type` is a raw identifier, not a raw string.
    chars.get(begin + hashes).filter(|c| **c == '"')?;
    let closes = |end: &usize| {
        chars[*end] == '"' && chars[end + 1..].iter().take(hashes).filter(|c| **c == '#').count() == hashes
    };
    (begin + hashes + 1..chars.len()).find(closes).map(|end| end + 1 + hashes)
}

/// Returns `code` with all `#[cfg(test)]` items replaced by spaces.
pub fn without_tests(code: &str) -> String {
    let mut out = code.to_owned();
    while let Some(begin) = out.find("#[cfg(test)]") {
        let rest = &out[begin..];
        let head = rest.find(['{', ';']).unwrap_or(rest.len() - 1);
        let end = begin + if rest[head..].starts_with(';') { head + 1 } else { head + block_length(&rest[head..]) };
        let blanked: String = out[begin..end].chars().map(|c| if c == '\n' { '\n' } else { ' ' }).collect();
        out.replace_range(begin..end, &blanked);
    }
    out
}

fn block_length(text: &str) -> usize {
    let mut depth = 0usize;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 {
            return at + 1;
        }
    }
    text.len()
}

#[test]
fn comments_literals_and_tests_are_stripped() {
    let text = "a // std::fs\nr#\"std::fs\"#; '\"' 'x' 'b: \"\\\"std::fs\" /* std::fs */ r#type\n#[cfg(test)]\nmod t { fn f() { std::fs } }\nz";
    let code = without_tests(&blank(text));
    assert!(!code.contains("std::fs"), "{code}");
    assert!(code.contains("'b:"), "{code}");
    assert!(code.contains("r#type"), "{code}");
    assert!(code.ends_with("\nz"), "{code}");
    assert_eq!(code.lines().count(), text.lines().count());
}
