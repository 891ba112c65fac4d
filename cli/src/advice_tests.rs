//! Checks that every command that Orca prints can be pasted into a shell.
//!
//! Text that has `orca` followed by a command is advice, and must parse with all its required arguments. A message that
//! only mentions a command leaves out `orca`. Values are interpolated if Orca knows them, and otherwise written in
//! capitals. Commands and flags are spelled out, except that `{options}` stands for flags that may be missing.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::Command;
use clap::error::ErrorKind;
use regex::Regex;

/// The directories with product code.
const SOURCES: &[&str] = &["agent", "cli", "compose-spec", "crates", "manager"];

/// Values for a placeholder, of which one suits each type of argument.
const SAMPLES: &[&str] =
    &["1", "1g", "viewer", "192.0.2.0/24", "192.0.2.1:80", "min=1,max=2", "a.test", "https://a.test"];

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).unwrap()
}

/// Matches the names of tests, build output, and the frozen rules of an earlier format.
static SKIPPED: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(^|[_.])tests?([_.]|$)|^(node_modules|dist|format1|generated\.ts)$"));

/// Matches a comment, a character or a string of Rust. Only the content of a string is captured.
static RUST_TOKEN: LazyLock<Regex> =
    LazyLock::new(|| regex(r##"(?s)//[^\n]*|r#"(.*?)"#|\br"([^"]*)"|'(?:[^'\\]|\\.)'|"((?:[^"\\]|\\.)*)""##));

static TEST_MODULE: LazyLock<Regex> = LazyLock::new(|| regex(r"#\[cfg\(test\)\]\nmod \w+ \{"));
static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| regex(r"\\\n\s*"));
static PROGRAM: LazyLock<Regex> = LazyLock::new(|| regex(r"(^|[^\w/.=-])orca "));
static WORD: LazyLock<Regex> = LazyLock::new(|| regex(r"'[^']*'|\S+"));
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| regex(r"\$?\{[\w.:]*\}|\b[A-Z][A-Z_]+(:PORT)?\b"));

fn source_files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    let paths = entries.filter(|entry| !SKIPPED.is_match(&entry.file_name().to_string_lossy())).map(|it| it.path());
    paths.flat_map(|path| if path.is_dir() { source_files(&path) } else { vec![path] }).collect()
}

/// Returns the strings of a Rust file, or the lines of a TypeScript file, in which markup is text too.
fn texts(path: &Path) -> Vec<String> {
    let read = || Some(std::fs::read_to_string(path).unwrap()).filter(|it| it.contains("orca ")).unwrap_or_default();
    let unescape = |text: &str| CONTINUATION.replace_all(text, "").replace("\\n", "\n").replace('\\', "");

    match path.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => {
            let source = read();
            let tokens = RUST_TOKEN.captures_iter(TEST_MODULE.split(&source).next().unwrap_or_default());
            tokens.filter_map(|token| Some(unescape(token.iter().skip(1).flatten().next()?.as_str()))).collect()
        }
        Some("ts" | "tsx") => {
            let is_comment = |line: &str| ["//", "/*", "*"].iter().any(|start| line.trim_start().starts_with(start));
            read().lines().filter(|line| !is_comment(line)).map(unescape).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the commands in `text`, without `orca`. Outside backticks, `orca` may also start other text.
fn commands<'a>(root: &Command, text: &'a str) -> Vec<&'a str> {
    let command = |found: regex::Captures<'_>| {
        let rest = &text[found.get(0).unwrap().end()..];
        let ends: &[&str] = match &found[1] {
            ">" => &["<"],
            quote @ ("`" | "'" | "\"") => &[quote, " && "],
            _ => &["\n", "`", "  ", " && ", " | "],
        };
        let command = &rest[..ends.iter().filter_map(|end| rest.find(end)).min().unwrap_or(rest.len())];

        let first = command.split(' ').next().unwrap_or_default();
        let is_helper = crate::process_name(Some(first)) != crate::process_name(None);
        (!is_helper && (&found[1] == "`" || root.find_subcommand(first).is_some())).then_some(command)
    };
    PROGRAM.captures_iter(text).filter_map(command).collect()
}

/// Parses `words` after `filled`, trying the samples for each placeholder.
fn parse(root: &mut Command, filled: &[String], words: &[&str]) -> Result<(), clap::Error> {
    let Some((word, rest)) = words.split_first() else {
        return match root.try_get_matches_from_mut(filled) {
            Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error),
            _ => Ok(()),
        };
    };

    let mut result = Ok(());
    for sample in SAMPLES {
        let value = PLACEHOLDER.replace_all(word, *sample).trim_matches('\'').to_owned();
        result = parse(root, &[filled, &[value]].concat(), rest);

        let is_bad_value = |it: &clap::Error| matches!(it.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue);
        if !PLACEHOLDER.is_match(word) || !result.as_ref().is_err_and(is_bad_value) {
            break;
        }
    }
    result
}

/// Returns why `command` cannot be pasted, if that is so.
fn problem(root: &mut Command, command: &str) -> Option<String> {
    let command = command.replace("{options}", "").replace("{{", "{").replace("}}", "}");
    // Usage lines have optional parts in brackets.
    let words = Vec::from_iter(WORD.find_iter(&command).map(|it| it.as_str()).filter(|it| !it.starts_with('[')));

    let error = parse(root, &["orca".into()], &words).err()?.to_string();
    Some(Vec::from_iter(error.lines().take(2).map(str::trim)).join(" "))
}

#[test]
fn every_printed_command_parses() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut root = crate::commands::command();
    let mut count = 0;
    let mut problems = Vec::new();

    for path in SOURCES.iter().flat_map(|name| source_files(&workspace.join(name))) {
        for text in texts(&path) {
            for command in commands(&root, &text) {
                count += 1;
                problems
                    .extend(problem(&mut root, command).map(|it| format!("{}: orca {command}: {it}", path.display())));
            }
        }
    }

    assert!(count > 300, "found only {count} commands");
    assert!(problems.is_empty(), "complete these commands, or mention them without `orca`:\n{}", problems.join("\n"));
}

#[test]
fn incomplete_and_unknown_commands_are_found() {
    let mut root = crate::commands::command();
    let mut check = |text: &str| {
        let found = commands(&root, text);
        Vec::from_iter(found.iter().map(|command| problem(&mut root, command).is_none()))
    };

    assert_eq!(check("run `orca node rm --force {name}` or `orca node rm --force`"), [true, false]);
    assert_eq!(check("`orca volume move {name}`, `orca stack log shop`, `orca {verb} web`"), [false; 3]);
    assert_eq!(check("<code>orca why</code> or:\n  orca stack ps STACK\n"), [false, true]);
    assert!(check("orca 1.0 has no `stack deploy`").is_empty());
}
