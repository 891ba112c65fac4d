//! Terminal handling for the CLI: TTY detection, size, raw mode and prompts.

use std::io::IsTerminal;

use rustix::termios::{self, OptionalActions, Termios};

use super::safe::SafeText;
use crate::error::{Error, Result};

/// Returns whether standard input is a terminal.
pub fn stdin_is_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Returns whether standard output is a terminal.
pub fn stdout_is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Returns whether standard error, which receives progress output, is a terminal.
pub fn stderr_is_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Returns the rows and columns of the terminal, if there is one.
pub fn size() -> Option<api::node::TerminalSize> {
    let size = termios::tcgetwinsize(std::io::stdout()).or_else(|_| termios::tcgetwinsize(std::io::stdin())).ok()?;
    Some(api::node::TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}

/// Fails if standard input is not a terminal. Attaching to a container's TTY requires a terminal.
pub fn require_tty() -> Result<()> {
    if stdin_is_terminal() {
        return Ok(());
    }
    // The message starts with Docker's wording, because users search for it.
    let reason = "the input device is not a TTY: omit -t, or run the command in a terminal";
    Err(Error::Terminal { action: "attach to the container's terminal", source: std::io::Error::other(reason) })
}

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

fn confirmation_failed(source: std::io::Error) -> Error {
    Error::Terminal { action: "ask for confirmation", source }
}

fn read_confirmation() -> Result<bool> {
    let mut input = String::new();
    std::io::stdin().read_line(&mut input).map_err(confirmation_failed)?;
    Ok(matches!(input.trim(), "y" | "Y" | "yes"))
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

/// A guard that keeps the terminal in a changed mode. Dropping it restores the previous settings.
#[derive(Debug)]
pub struct InputMode {
    original: Termios,
}

impl InputMode {
    /// Puts standard input into raw mode (cfmakeraw(3)).
    pub fn raw() -> Result<Self> {
        Self::enter("set the terminal's mode", Termios::make_raw)
    }

    /// Disables echo on standard input (termios(3)).
    pub fn hidden() -> Result<Self> {
        Self::enter("disable terminal echo", |mode| mode.local_modes.remove(termios::LocalModes::ECHO))
    }

    fn enter(action: &'static str, change: fn(&mut Termios)) -> Result<Self> {
        let error = |error: rustix::io::Errno| Error::Terminal { action, source: error.into() };
        let original = termios::tcgetattr(std::io::stdin()).map_err(error)?;

        let mut changed = original.clone();
        change(&mut changed);
        termios::tcsetattr(std::io::stdin(), OptionalActions::Drain, &changed).map_err(error)?;
        Ok(Self { original })
    }
}

impl Drop for InputMode {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(std::io::stdin(), OptionalActions::Drain, &self.original);
    }
}
