//! The output mode that the options of the running command have selected.

use std::sync::OnceLock;

use clap::ValueEnum;

use super::terminal;

pub(super) static OPTIONS: OnceLock<OutputOptions> = OnceLock::new();

/// When to print ANSI control characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Ansi {
    #[default]
    Auto,
    Never,
    Always,
}

/// The progress output requested with `--progress`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum ProgressMode {
    #[default]
    Auto,
    /// Redraw progress lines in place
    Tty,
    /// Print one line per change
    Plain,
    /// Print one JSON object per change
    Json,
    /// Print no progress
    #[value(alias = "none")]
    Quiet,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OutputOptions {
    pub(super) ansi: Ansi,
    pub(super) kind: ProgressMode,
    pub(super) parallel: Option<i64>,
}

pub(super) fn current() -> OutputOptions {
    OPTIONS.get().copied().unwrap_or_default()
}

/// Returns whether to colour output, given whether it goes to a terminal. `NO_COLOR` always disables colour
/// (no-color.org).
pub fn is_coloured(to_terminal: bool) -> bool {
    let allowed = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    allowed
        && match current().ansi {
            Ansi::Auto => to_terminal && !terminal::is_dumb(),
            Ansi::Never => false,
            Ansi::Always => true,
        }
}
