//! Output options of `compose` commands: colours, progress style and pull concurrency. They are set once, when the
//! command starts.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use clap::{Args, ValueEnum};

use crate::error::{Error, Result};
use crate::terminal;

/// Default number of images to pull concurrently.
const AT_ONCE: usize = 4;

static CHOSEN: OnceLock<Manner> = OnceLock::new();

/// Flags that control the output of `compose` commands.
#[derive(Debug, Clone, Default, Args)]
pub struct MannerArgs {
    /// Control when to print ANSI control characters: never, always or auto
    #[arg(long, value_enum, value_name = "WHEN", hide_possible_values = true)]
    ansi: Option<Ansi>,
    /// Set type of progress output: auto, tty, plain, json or quiet
    #[arg(long, value_enum, value_name = "KIND", hide_possible_values = true, global = true)]
    progress: Option<Kind>,
    /// Maximum number of images to pull in parallel, -1 for unlimited
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    parallel: Option<i64>,
}

/// When to print ANSI control characters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Ansi {
    #[default]
    Auto,
    Never,
    Always,
}

/// The progress output requested with `--progress`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Kind {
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

/// The effective progress style, after `auto` has been resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Progress lines are redrawn in place.
    Redrawn,
    /// One line per change.
    Plain,
    /// One JSON object per change.
    Json,
    /// No progress output.
    Quiet,
}

#[derive(Debug, Clone, Copy, Default)]
struct Manner {
    ansi: Ansi,
    kind: Kind,
    parallel: Option<i64>,
}

/// Sets the progress mode of this command. The other output options keep their defaults.
pub fn choose(kind: Kind) {
    // Only the first call takes effect.
    let _ = CHOSEN.set(Manner { kind, ..Manner::default() });
}

impl MannerArgs {
    /// Sets the output options of this command from the flags, falling back to `COMPOSE_ANSI`, `COMPOSE_PROGRESS` and
    /// `COMPOSE_PARALLEL_LIMIT`. `files` holds the variables from env files.
    ///
    /// # Errors
    /// Returns [`Error::Flag`] if a value is invalid or if the values conflict.
    pub fn choose(&self, files: &BTreeMap<String, String>) -> Result<()> {
        let variable = |name: &str| std::env::var(name).ok().or_else(|| files.get(name).cloned());
        let manner = self.over(|name| variable(name).filter(|value| !value.is_empty()))?;
        // Only the first call takes effect.
        let _ = CHOSEN.set(manner);
        Ok(())
    }

    fn over(&self, variable: impl Fn(&str) -> Option<String>) -> Result<Manner> {
        let ansi = match (self.ansi, variable("COMPOSE_ANSI")) {
            (Some(ansi), _) => ansi,
            (None, Some(text)) => parse("COMPOSE_ANSI", text)?,
            (None, None) => Ansi::Auto,
        };
        let kind = match (self.progress, variable("COMPOSE_PROGRESS")) {
            (Some(kind), _) => kind,
            (None, Some(text)) => parse("COMPOSE_PROGRESS", text)?,
            (None, None) => Kind::Auto,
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
        let refused = |value: &str, reason: &str| {
            Err(Error::Flag { flag: "--progress", value: value.into(), reason: reason.into() })
        };
        match (kind, ansi) {
            (Kind::Tty, Ansi::Never) => {
                refused("tty", "conflicts with --ansi never, because it needs control characters")
            }
            (Kind::Plain, Ansi::Always) => {
                refused("plain", "conflicts with --ansi always, which redraws lines in place")
            }
            _ => Ok(Manner { ansi, kind, parallel }),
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

fn manner() -> Manner {
    CHOSEN.get().copied().unwrap_or_default()
}

/// Returns whether to colour output, given whether it goes to a terminal. `NO_COLOR` always disables colour
/// (no-color.org).
pub fn is_coloured(to_terminal: bool) -> bool {
    let allowed = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    allowed
        && match manner().ansi {
            Ansi::Auto => to_terminal,
            Ansi::Never => false,
            Ansi::Always => true,
        }
}

/// Returns the style of the progress output on standard error.
pub fn style() -> Style {
    style_of(manner(), terminal::stderr_is_terminal())
}

fn style_of(manner: Manner, to_terminal: bool) -> Style {
    match manner.kind {
        Kind::Auto if to_terminal && manner.ansi != Ansi::Never => Style::Redrawn,
        Kind::Auto | Kind::Plain => Style::Plain,
        Kind::Tty => Style::Redrawn,
        Kind::Json => Style::Json,
        Kind::Quiet => Style::Quiet,
    }
}

/// Prints an error to standard error. In JSON mode, the object also includes the exit code.
pub fn complain(error: &Error, code: u8) {
    match manner().kind {
        Kind::Json => eprintln!("{}", complaint(error, code)),
        _ => eprintln!("orca: {error}"),
    }
}

/// Prints a warning to standard error, regardless of the progress mode.
pub fn warn(words: &str) {
    eprintln!("{}", warning(manner().kind, words));
}

/// Formats a warning. In JSON mode every line must be an object, so this uses Docker Compose's log format.
fn warning(kind: Kind, words: &str) -> String {
    match kind {
        Kind::Json => serde_json::json!({ "level": "warning", "msg": words }).to_string(),
        _ => format!("WARNING: {words}"),
    }
}

/// Returns the JSON form of an error. A failed wait includes its outcome, because the exit code alone is ambiguous: it
/// may come from a job's container.
fn complaint(error: &Error, code: u8) -> serde_json::Value {
    let mut object = serde_json::json!({ "error": true, "message": error.to_string(), "code": code });
    if let Error::Unfinished { outcome, .. } = error {
        object["outcome"] = (*outcome).into();
    }
    object
}

/// Returns the maximum number of images to pull concurrently.
pub fn at_once() -> usize {
    match manner().parallel {
        None => AT_ONCE,
        Some(number) => usize::try_from(number).ok().filter(|number| *number > 0).unwrap_or(usize::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_ends_with_a_code_of_orca_s_is_told_from_a_failed_update() {
        let told = |outcome| complaint(&Error::Unfinished { reason: "no".into(), code: 122, outcome }, 122);
        let [job, update] = ["job_failed", "failed"].map(told);
        assert_eq!(
            (&job["code"], &job["outcome"], &update["outcome"]),
            (&122.into(), &"job_failed".into(), &"failed".into())
        );
        assert_eq!(complaint(&Error::Exit(3), 3)["outcome"], serde_json::Value::Null);
    }

    #[test]
    fn a_warning_breaks_no_stream_of_objects() {
        assert_eq!(warning(Kind::Json, "\"A\" is not set"), r#"{"level":"warning","msg":"\"A\" is not set"}"#);
        assert_eq!(warning(Kind::Plain, "\"A\" is not set"), "WARNING: \"A\" is not set");
    }

    #[test]
    fn flags_go_before_the_environment() {
        let environment = |name: &str| match name {
            "COMPOSE_ANSI" => Some("never".to_owned()),
            "COMPOSE_PROGRESS" => Some("json".to_owned()),
            "COMPOSE_PARALLEL_LIMIT" => Some("2".to_owned()),
            _ => None,
        };
        let said = MannerArgs::default().over(environment).unwrap();
        assert_eq!((said.ansi, said.kind, said.parallel), (Ansi::Never, Kind::Json, Some(2)));
        let args = MannerArgs { ansi: Some(Ansi::Auto), progress: Some(Kind::Tty), parallel: Some(-1) };
        let said = args.over(environment).unwrap();
        assert_eq!((said.ansi, said.kind, said.parallel), (Ansi::Auto, Kind::Tty, Some(-1)));
        assert!(MannerArgs::default().over(|_| Some("rainbow".into())).is_err());
    }

    #[test]
    fn what_contradicts_itself_is_refused_and_the_rest_looks_as_asked() {
        let none = |_: &str| None;
        let of = |ansi, progress| MannerArgs { ansi: Some(ansi), progress: Some(progress), parallel: None }.over(none);
        assert!(of(Ansi::Never, Kind::Tty).is_err() && of(Ansi::Always, Kind::Plain).is_err());
        let style = |ansi, kind, to_terminal| style_of(of(ansi, kind).unwrap(), to_terminal);
        assert_eq!(style(Ansi::Auto, Kind::Auto, true), Style::Redrawn);
        assert_eq!(style(Ansi::Never, Kind::Auto, true), Style::Plain);
        assert_eq!(style(Ansi::Always, Kind::Auto, false), Style::Plain);
        assert_eq!(style(Ansi::Auto, Kind::Tty, false), Style::Redrawn);
        assert_eq!(style(Ansi::Auto, Kind::Quiet, true), Style::Quiet);
    }
}
