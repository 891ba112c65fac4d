//! Reads an unlock or backup key from a file, the terminal or standard input. Keys are never taken from the command
//! line, where other users could see them.

use std::io::{BufRead, Read};
use std::path::Path;

use model::UnlockKey;

use crate::error::{Error, Result};
use crate::output::{prompt, terminal};

/// Maximum number of bytes to read for a key.
const MAX_LENGTH: u64 = 4096;

/// Reads a key from `file`, where `-` means standard input. Without a file, prompts on the terminal, or reads standard
/// input if there is no terminal.
pub fn read(file: Option<&Path>, flag: &'static str, question: &str) -> Result<UnlockKey> {
    let text = match file {
        Some(path) if path.as_os_str() != "-" => from_file(path)?,
        None if terminal::stdin_is_terminal() => prompt::read_secret(question)?,
        _ => read_line(&mut std::io::stdin().lock())?,
    };
    let shown = file.map_or_else(|| "(hidden)".to_owned(), |path| path.display().to_string());
    text.parse().map_err(|error: model::UnlockKeyError| Error::Flag { flag, value: shown, reason: error.to_string() })
}

fn from_file(path: &Path) -> Result<String> {
    let failed = |source| Error::File { action: "read", path: path.into(), source };
    std::fs::File::open(path).and_then(|file| model::text::read_within(file, MAX_LENGTH)).map_err(failed)
}

fn read_line(input: &mut impl BufRead) -> Result<String> {
    let mut text = String::new();
    let read = input.take(MAX_LENGTH).read_line(&mut text);
    read.map_err(|source| Error::Terminal { action: "read the key from standard input", source })?;
    Ok(text)
}
