//! Output options of `compose` commands: colours, progress style and pull concurrency. They are set once, when the
//! command starts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::{Args, ValueEnum};

use super::mode::{Ansi, OPTIONS, OutputOptions, ProgressMode, current};
use super::screen::Stream;
use crate::error::{Error, Result};

/// Default number of images to pull concurrently.
const DEFAULT_PARALLEL: usize = 4;

/// Flags that control the output of `compose` commands.
#[derive(Debug, Clone, Default, Args)]
pub struct OutputArgs {
    /// When to use colours and cursor movement: never, always or auto
    #[arg(long, value_enum, value_name = "WHEN", hide_possible_values = true)]
    ansi: Option<Ansi>,
    /// Print plain text (deprecated: use --ansi never)
    #[arg(long, hide = true, conflicts_with = "ansi")]
    no_ansi: bool,
    /// How to show progress: auto, tty, plain, json or quiet
    #[arg(long, value_enum, value_name = "KIND", hide_possible_values = true, global = true)]
    progress: Option<ProgressMode>,
    /// Maximum number of images to pull in parallel, -1 for unlimited
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    parallel: Option<i64>,
}

/// The effective progress style, after `auto` has been resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Progress lines are redrawn in place.
    Tty,
    /// One line per change.
    Plain,
    /// One JSON object per change.
    Json,
    /// No progress output.
    Quiet,
}

/// Sets the progress mode of this command. The other output options keep their defaults.
pub fn set_progress_mode(kind: ProgressMode) {
    // Only the first call takes effect.
    let _ = OPTIONS.set(OutputOptions { kind, ..OutputOptions::default() });
}

impl OutputArgs {
    /// Sets the output options of this command from the flags, falling back to `COMPOSE_ANSI`, `COMPOSE_PROGRESS` and
    /// `COMPOSE_PARALLEL_LIMIT`. `files` holds the variables from env files.
    ///
    /// # Errors
    /// Returns [`Error::Flag`] if a value is invalid or if the values conflict.
    pub fn init(&self, files: &BTreeMap<String, String>) -> Result<()> {
        let variable = |name: &str| std::env::var(name).ok().or_else(|| files.get(name).cloned());
        let options = self.resolve(|name| variable(name).filter(|value| !value.is_empty()))?;
        // Only the first call takes effect.
        let _ = OPTIONS.set(options);
        Ok(())
    }

    fn resolve(&self, variable: impl Fn(&str) -> Option<String>) -> Result<OutputOptions> {
        let ansi = match (self.no_ansi.then_some(Ansi::Never).or(self.ansi), variable("COMPOSE_ANSI")) {
            (Some(ansi), _) => ansi,
            (None, Some(text)) => parse("COMPOSE_ANSI", text)?,
            (None, None) => Ansi::Auto,
        };

        let kind = match (self.progress, variable("COMPOSE_PROGRESS")) {
            (Some(kind), _) => kind,
            (None, Some(text)) => parse("COMPOSE_PROGRESS", text)?,
            (None, None) => ProgressMode::Auto,
        };

        let parallel = match (self.parallel, variable("COMPOSE_PARALLEL_LIMIT")) {
            (Some(number), _) => Some(number),
            (None, Some(text)) => Some(text.parse().map_err(|_| Error::Flag {
                flag: "COMPOSE_PARALLEL_LIMIT",
                value: text,
                reason: "expected a number".into(),
            })?),
            (None, None) => None,
        };

        let conflict = |value: &str, reason: &str| {
            Err(Error::Flag { flag: "--progress", value: value.into(), reason: reason.into() })
        };
        match (kind, ansi) {
            (ProgressMode::Tty, Ansi::Never) => {
                conflict("tty", "conflicts with --ansi never, because it needs control characters")
            }
            (ProgressMode::Plain, Ansi::Always) => {
                conflict("plain", "conflicts with --ansi always, which redraws lines in place")
            }
            _ => Ok(OutputOptions { ansi, kind, parallel }),
        }
    }
}

fn parse<T: ValueEnum>(name: &'static str, text: String) -> Result<T> {
    T::from_str(&text, false).map_err(|_| {
        let known: Vec<String> =
            T::value_variants().iter().filter_map(|known| Some(known.to_possible_value()?.get_name().into())).collect();
        Error::Flag { flag: name, value: text, reason: format!("expected one of {}", known.join(", ")) }
    })
}

/// Returns the style of the progress output on standard error.
pub fn style() -> Style {
    match IS_SILENCED.load(Ordering::Relaxed) {
        true => Style::Quiet,
        false => resolve_style(current(), Stream::Stderr.can_redraw()),
    }
}

static IS_SILENCED: AtomicBool = AtomicBool::new(false);

/// Suppresses all further progress output, regardless of `--progress`.
pub fn silence_progress() {
    IS_SILENCED.store(true, Ordering::Relaxed);
}

fn resolve_style(options: OutputOptions, to_terminal: bool) -> Style {
    match options.kind {
        ProgressMode::Auto if to_terminal && options.ansi != Ansi::Never => Style::Tty,
        ProgressMode::Auto | ProgressMode::Plain => Style::Plain,
        ProgressMode::Tty => Style::Tty,
        ProgressMode::Json => Style::Json,
        ProgressMode::Quiet => Style::Quiet,
    }
}

/// Prints an error to standard error. In JSON mode, the object also includes the exit code.
pub fn print_error(error: &Error, code: u8) {
    match current().kind {
        ProgressMode::Json => eprintln!("{}", error_json(error, code)),
        _ if matches!(error, Error::ReleaseFailed { .. }) => {
            eprintln!("{}", super::screen::wrap_sentences(&format!("orca: {error}")));
        }
        _ => eprintln!("orca: {error}"),
    }
}

/// Prints a warning to standard error, regardless of the progress mode.
pub fn warn(message: &str) {
    eprintln!("{}", format_warning(current().kind, message));
}

/// Formats a warning. In JSON mode every line must be an object, so this uses Docker Compose's log format.
fn format_warning(kind: ProgressMode, message: &str) -> String {
    match kind {
        ProgressMode::Json => serde_json::json!({ "level": "warning", "msg": message }).to_string(),
        _ => format!("WARNING: {message}"),
    }
}

/// Returns the JSON form of an error. For [`Error::WaitFailed`] the object includes an `outcome` field, because the
/// exit code alone is ambiguous: it may be the exit code of a job's container.
fn error_json(error: &Error, code: u8) -> serde_json::Value {
    let mut object = serde_json::json!({ "error": true, "message": error.to_string(), "code": code });
    if let Error::WaitFailed { outcome, .. } | Error::ReleaseFailed { outcome, .. } = error {
        object["outcome"] = (*outcome).into();
    }
    if let Error::ReleaseFailed { report, .. } = error {
        object["failure"] = serde_json::json!(report);
    }
    object
}

/// Returns the maximum number of images to pull concurrently.
pub fn max_parallel() -> usize {
    match current().parallel {
        None => DEFAULT_PARALLEL,
        Some(number) => usize::try_from(number).ok().filter(|number| *number > 0).unwrap_or(usize::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_distinguishes_failed_job_from_failed_update() {
        let json_for = |outcome| error_json(&Error::WaitFailed { reason: "no".into(), code: 122, outcome }, 122);
        let [job, update] = ["job_failed", "failed"].map(json_for);
        assert_eq!(
            (&job["code"], &job["outcome"], &update["outcome"]),
            (&122.into(), &"job_failed".into(), &"failed".into())
        );
        assert_eq!(error_json(&Error::Exit(3), 3)["outcome"], serde_json::Value::Null);
    }

    #[test]
    fn warnings_are_json_objects_in_json_mode() {
        assert_eq!(
            format_warning(ProgressMode::Json, "\"A\" is not set"),
            r#"{"level":"warning","msg":"\"A\" is not set"}"#
        );
        assert_eq!(format_warning(ProgressMode::Plain, "\"A\" is not set"), "WARNING: \"A\" is not set");
    }

    #[test]
    fn flags_override_environment() {
        let environment = |name: &str| match name {
            "COMPOSE_ANSI" => Some("never".to_owned()),
            "COMPOSE_PROGRESS" => Some("json".to_owned()),
            "COMPOSE_PARALLEL_LIMIT" => Some("2".to_owned()),
            _ => None,
        };

        let resolved = OutputArgs::default().resolve(environment).unwrap();
        assert_eq!((resolved.ansi, resolved.kind, resolved.parallel), (Ansi::Never, ProgressMode::Json, Some(2)));
        let args = OutputArgs {
            ansi: Some(Ansi::Auto),
            progress: Some(ProgressMode::Tty),
            parallel: Some(-1),
            no_ansi: false,
        };

        let resolved = args.resolve(environment).unwrap();
        assert_eq!((resolved.ansi, resolved.kind, resolved.parallel), (Ansi::Auto, ProgressMode::Tty, Some(-1)));
        assert!(OutputArgs::default().resolve(|_| Some("rainbow".into())).is_err());
    }

    #[test]
    fn resolves_style_and_rejects_conflicting_flags() {
        let none = |_: &str| None;
        let resolve = |ansi, progress| {
            OutputArgs { ansi: Some(ansi), progress: Some(progress), ..OutputArgs::default() }.resolve(none)
        };
        assert!(resolve(Ansi::Never, ProgressMode::Tty).is_err());
        assert!(resolve(Ansi::Always, ProgressMode::Plain).is_err());

        let style = |ansi, kind, to_terminal| resolve_style(resolve(ansi, kind).unwrap(), to_terminal);
        assert_eq!(style(Ansi::Auto, ProgressMode::Auto, true), Style::Tty);
        assert_eq!(style(Ansi::Never, ProgressMode::Auto, true), Style::Plain);
        assert_eq!(style(Ansi::Always, ProgressMode::Auto, false), Style::Plain);
        assert_eq!(style(Ansi::Auto, ProgressMode::Tty, false), Style::Tty);
        assert_eq!(style(Ansi::Auto, ProgressMode::Quiet, true), Style::Quiet);
    }
}
