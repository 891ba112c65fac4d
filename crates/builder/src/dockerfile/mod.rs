//! Parses Dockerfiles and the instructions of `--change`. Pure.
//!
//! Syntax and semantics follow the Dockerfile reference (<https://docs.docker.com/reference/dockerfile/>), and BuildKit
//! where the reference is silent.
//!
//! - [`lexer`]: splits text into logical lines
//! - [`instruction`]: parses one line into an [`Instruction`]
//! - [`parser`]: groups instructions into stages
//! - [`expand`] and [`glob`]: variables and patterns
//! - [`apply`]: applies instructions to an image config
//! - [`graph`]: finds and orders the stages that a target needs
//! - [`scope`]: the variables of a stage
//! - [`lint`]: build checks (lint rules)
//! - [`IgnoreRules`]: the rules of `.dockerignore`

mod apply;
mod device;
mod expand;
mod glob;
mod graph;
mod healthcheck;
mod instruction;
mod lexer;
mod lint;
mod lint_config;
mod mount;
mod parser;
mod scope;
mod suggest;
#[cfg(test)]
mod tests;

pub use apply::{apply, set_working_dir, shell_form};
pub use device::Device;
pub use expand::Expander;
pub use graph::{Base, FromSource, Graph, Options, PlannedStage, declared_epoch};
pub use instruction::{Arg, Command, Copy, Instruction, Kind, Run, parse_trigger};
pub use lexer::{Directives, Heredoc, SIZE_LIMIT};
pub use lint::{Finding, LintInput, lint};
pub use model::dockerignore::{IgnoreRules, SIZE_LIMIT as IGNORE_SIZE_LIMIT};
pub use mount::{Mount, MountKind, Sharing};
pub use parser::{Dockerfile, Stage};
pub use scope::{CACHE_NAMESPACE, HOSTNAME, Scope, platform_args};

use image::{Error, Result};
pub use lint_config::LintConfig;
use oci::manifest::{Healthcheck, RunConfig};

/// The instructions that `--change` accepts.
const CHANGE_INSTRUCTIONS: &str =
    "CMD, ENTRYPOINT, ENV, EXPOSE, HEALTHCHECK, LABEL, ONBUILD, STOPSIGNAL, USER, VOLUME and WORKDIR";
/// Maximum length of a `--change` instruction, in bytes.
const LENGTH_LIMIT: usize = 64 << 10;

/// The reason why an instruction is invalid, as an error message. The caller adds the instruction's text.
pub type Reason = String;

/// An inclusive range of Dockerfile lines, numbered from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub first: usize,
    pub last: usize,
}

impl Span {
    /// Returns the span of a single line.
    pub fn line(line: usize) -> Span {
        Span { first: line, last: line }
    }
}

/// An error in a Dockerfile, with its location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("dockerfile parse error on line {}: {message}", span.first)]
pub struct ParseError {
    /// The lines of the invalid instruction.
    pub span: Span,
    pub message: String,
}

impl ParseError {
    pub(crate) fn at(span: Span, message: impl Into<String>) -> ParseError {
        ParseError { span, message: message.into() }
    }
}

/// Number of context lines before and after the span.
const EXCERPT_CONTEXT_LINES: usize = 2;
/// Maximum number of lines in an excerpt.
const EXCERPT_MAX_LINES: usize = 20;

/// Formats `NAME:LINE` followed by the lines around `span`, as BuildKit does. Lines inside the span are marked with
/// `>>>`.
pub fn excerpt(name: &str, text: &str, span: Span) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let first = span.first.saturating_sub(EXCERPT_CONTEXT_LINES).max(1);
    let last = (span.last + EXCERPT_CONTEXT_LINES).min(lines.len()).min(first + EXCERPT_MAX_LINES);
    let rule = "-".repeat(20);
    let mut out = format!("{name}:{}\n{rule}\n", span.first);
    for number in first..=last {
        let mark = if (span.first..=span.last).contains(&number) { ">>>" } else { "   " };
        let line = lines.get(number - 1).copied().unwrap_or_default();
        out.push_str(&format!("{number:4} | {mark} {line}\n"));
    }
    out + &rule
}

/// Applies the instructions of `--change` to `config`. As in a Dockerfile, `ENTRYPOINT` discards an inherited command.
///
/// # Errors
/// Returns [`Error::InvalidChange`] with the instruction and the reason.
pub fn apply_changes(config: &mut RunConfig, changes: &[String]) -> Result<()> {
    if changes.iter().any(|text| lexer::split_keyword(text.trim()).0.eq_ignore_ascii_case("ENTRYPOINT")) {
        config.cmd = None;
    }
    changes.iter().try_for_each(|text| apply_change(config, text))
}

/// Applies one instruction, such as `ENV A=1`, to `config`.
fn apply_change(config: &mut RunConfig, text: &str) -> Result<()> {
    let instruction = text.trim();
    change(config, instruction).map_err(|reason| Error::InvalidChange { text: instruction.to_owned(), reason })
}

fn change(config: &mut RunConfig, text: &str) -> Result<(), Reason> {
    if text.len() > LENGTH_LIMIT {
        return Err(format!("it is longer than {LENGTH_LIMIT} bytes"));
    }
    if text.is_empty() {
        return Err("it is empty".to_owned());
    }

    let name = lexer::split_keyword(text).0.to_ascii_uppercase();
    if !CHANGE_INSTRUCTIONS.split([',', ' ']).any(|known| known == name) {
        return Err(format!("{name} is not a valid change command: only {CHANGE_INSTRUCTIONS} are supported"));
    }

    let kind = instruction::parse(text, Vec::new(), '\\')?;
    let before = config.clone();
    let lookup = |name: &str| before.env_value(name).map(str::to_owned);
    apply(config, &kind, &Expander::new(&lookup, '\\'))
}

/// Maximum size in bytes of the variable expansions in one instruction, and of all variable values in one stage.
/// Without a limit, repeating `ARG A=$A$A` would double the size on every line.
const VALUES_LIMIT: usize = 1 << 20;

/// Fails if `bytes` exceeds the size limit for variables.
fn check_size(bytes: usize) -> Result<(), Reason> {
    if bytes > VALUES_LIMIT { Err(format!("variables expand to more than {VALUES_LIMIT} bytes")) } else { Ok(()) }
}
