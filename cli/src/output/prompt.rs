//! Asks the user for a confirmation or a secret.

use super::safe::SafeText;
use super::screen;
use super::terminal::{InputMode, restore_input, stdin_is_terminal};
use crate::error::{Error, Result};

/// The most bytes that are read for a password or key.
const SECRET_MAX: u64 = 4096;

/// Prompts for confirmation on standard output, as Docker does. The default answer is no.
pub fn confirm(question: &str) -> Result<bool> {
    SafeText::new(question).push(" [y/N] ").print().map_err(confirmation_failed)?;
    read_confirmation()
}

/// Prompts for confirmation on standard error, for commands whose standard output is data. The default answer is no.
pub fn confirm_on_stderr(question: &str) -> Result<bool> {
    SafeText::new(question).push(" [y/N] ").eprint();
    read_confirmation()
}

/// Prompts for confirmation of a prune, and fails if the user declines. `kind` names the command, such as `container`
/// or `system`. `what` describes the objects to remove, as a phrase or as a list that starts with a newline.
pub fn confirm_pruning(kind: &str, what: &str, filters: &[String]) -> Result<()> {
    let is_list = what.starts_with('\n');
    let mut question = format!("WARNING! This will remove{}{what}\n", if is_list { ":" } else { " " });
    if !filters.is_empty() {
        question.push_str("\n  Items to be pruned will be filtered with:\n");
        question.extend(filters.iter().map(|filter| format!("  - {filter}\n")));
    }
    if is_list || !filters.is_empty() {
        question.push('\n');
    }
    question.push_str("Are you sure you want to continue?");
    if confirm(&question)? { Ok(()) } else { Err(Error::Declined(format!("{kind} prune has been cancelled"))) }
}

/// Reads a line from standard input, without its line ending. On a terminal, prompts for it and hides it.
pub fn read_secret(question: &str) -> Result<String> {
    let hidden = stdin_is_terminal().then(InputMode::hidden).transpose()?;
    if hidden.is_some() {
        SafeText::new(question).eprint();
    }

    let mut line = String::new();
    let mut input = std::io::Read::take(std::io::stdin().lock(), SECRET_MAX);
    let read = std::io::BufRead::read_line(&mut input, &mut line);
    if hidden.is_some() {
        eprintln!();
    }

    read.map_err(|source| Error::Terminal { action: "read from standard input", source })?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn confirmation_failed(source: std::io::Error) -> Error {
    Error::Terminal { action: "ask for confirmation", source }
}

fn read_confirmation() -> Result<bool> {
    // The menu of `up` may have disabled echo.
    restore_input();

    let mut input = String::new();
    std::io::stdin().read_line(&mut input).map_err(confirmation_failed)?;
    screen::end_prompt();
    Ok(matches!(input.trim(), "y" | "Y" | "yes"))
}
