//! The CLI prints text only through `cli/src/output/safe.rs`, which escapes control characters, and
//! moves the cursor only in `cli/src/output/screen`.

use super::source::{code, files, location, root, without_tests};

/// Ways to write to the standard streams directly. `eprintln!` is not listed, because the CLI redefines it to escape
/// its output.
const RAW: &[&str] =
    &["io::stdout", "io::stderr", "stdout()", "stderr()", "print!", "println!", "eprint!", "write_raw", "RawStderr"];

/// Paths below `cli/src` that may write directly to stdout or stderr, each with a description of what it writes.
const ALLOWED: &[(&str, &str)] = &[
    ("output/screen", "escaped text, the live region, and the output of the other files"),
    ("logging/mod.rs", "log lines with escaped fields"),
    ("logging/node.rs", "nothing: it only rotates the stream's file"),
    ("logging/journal.rs", "nothing: it only identifies the stream"),
    ("stdio.rs", "a container's own output"),
    ("commands/container/logs.rs", "a container's own output"),
    ("log_mux.rs", "a container's own output"),
    ("commands/compose/logs.rs", "a container's own output"),
    ("commands/compose/watch.rs", "a container's own output"),
    ("commands/logs/tasks.rs", "a container's own output"),
    ("commands/build/progress.rs", "the output of RUN"),
    ("commands/build/output.rs", "an archive"),
    ("commands/container/copy/mod.rs", "an archive"),
    ("output/archive.rs", "an archive"),
    ("context/archive.rs", "an archive"),
    ("commands/image/save.rs", "an archive"),
    ("client/mod.rs", "the API stream of `dial-stdio`"),
    ("commands/daemon/probe.rs", "JSON for `node add`"),
    ("demo", "the output of the demo container"),
];

/// Calls that only query the terminal. Lines that contain one are allowed.
const QUERIES: &[&str] = &["is_terminal", "tcgetwinsize"];

pub fn violations() -> Vec<String> {
    let source = root().join("cli/src");
    let missing = ALLOWED.iter().filter(|(path, _)| !source.join(path).exists());
    let mut found: Vec<String> = missing.map(|(path, what)| format!("{path} ({what}) does not exist")).collect();
    for path in files(&source, ".rs") {
        if path.ends_with("tests.rs") || ALLOWED.iter().any(|(allowed, _)| path.starts_with(source.join(allowed))) {
            continue;
        }
        let code = without_tests(&code(&path));
        let raw = code.lines().enumerate().filter(|(_, line)| is_raw(line));
        found.extend(raw.map(|(index, _)| {
            format!("{}: print with format::write, eprintln! or SafeText", location(&path, index + 1))
        }));
    }
    found
}

fn is_raw(line: &str) -> bool {
    let starts_word = |at: usize| !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == '.');
    let has = |word: &&str| line.match_indices(*word).any(|(at, _)| starts_word(at));
    RAW.iter().any(has) && !QUERIES.iter().any(|query| line.contains(query))
}

pub fn cursor_movements() -> Vec<String> {
    let source = root().join("cli/src");
    let mut found = Vec::new();
    for path in files(&source, ".rs") {
        if path.ends_with("tests.rs") || path.starts_with(source.join("output/screen")) {
            continue;
        }

        let text = std::fs::read_to_string(&path).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {").enumerate();
        for (index, _) in lines.filter(|(_, line)| moves_cursor(line)) {
            found.push(format!("{}: redraw with a screen::View", location(&path, index + 1)));
        }
    }
    found
}

/// Returns whether `line` has an escape sequence other than a colour, or a string with a lone carriage return.
fn moves_cursor(line: &str) -> bool {
    let line = line.replace(r"\u{1b}", r"\x1b").replace(r"\x1B", r"\x1b").replace(r"\r\n", "").replace(r"'\r'", "");
    let is_colour = |rest: &str| rest.trim_start_matches(|c: char| "[;{}0123456789".contains(c)).starts_with('m');
    line.contains(r"\r") || !line.split(r"\x1b").skip(1).all(is_colour)
}

#[test]
fn cursor_movement_is_detected() {
    for line in [r"\x1b[{lines}A", r"\x1b[0m\u{1b}[2K", r"\r{percent}%"] {
        assert!(moves_cursor(line), "{line}");
    }
    for line in [r"\x1b[{}m", r"OK\r\n", r"trim_end_matches('\r')"] {
        assert!(!moves_cursor(line), "{line}");
    }
}

#[test]
fn direct_output_is_detected() {
    for line in ["println!(", "writeln!(std::io::stderr(), x)", "use std::io::stdout;", "output::write_raw(x)"] {
        assert!(is_raw(line), "{line}");
    }
    for line in ["eprintln!(", "output.is_stdout()", "std::io::stdout().is_terminal()"] {
        assert!(!is_raw(line), "{line}");
    }
}
