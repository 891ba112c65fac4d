//! Sets up logging to standard error. CLI commands use `--debug` and `--log-level`, and the daemon uses `--log`.

use clap::Args;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::output::options;
use crate::output::safe::SafeText;
use crate::terminal;

/// The logging flags of the CLI. Nothing is logged by default.
#[derive(Debug, Clone, Default, Args)]
pub struct LogArgs {
    /// Enable debug logging to standard error
    #[arg(short = 'D', long)]
    debug: bool,
    /// Set the logging level: debug, info, warn, error or fatal
    #[arg(short, long, value_name = "LEVEL", value_parser = level)]
    log_level: Option<LevelFilter>,
}

impl LogArgs {
    /// Returns whether a logging flag was given.
    pub fn is_given(&self) -> bool {
        self.level().is_some()
    }

    /// Initializes logging if a logging flag was given.
    pub fn init(&self) {
        let Some(level) = self.level() else { return };
        init(default_filter(level), options::is_coloured(terminal::stderr_is_terminal()));
    }

    fn level(&self) -> Option<LevelFilter> {
        if self.debug { Some(LevelFilter::DEBUG) } else { self.log_level }
    }
}

/// Parses one of Docker's log level names. `fatal` maps to `ERROR`, the most severe level in `tracing`.
fn level(text: &str) -> Result<LevelFilter, String> {
    match text {
        "debug" => Ok(LevelFilter::DEBUG),
        "info" => Ok(LevelFilter::INFO),
        "warn" | "warning" => Ok(LevelFilter::WARN),
        "error" | "fatal" => Ok(LevelFilter::ERROR),
        _ => Err("expected debug, info, warn, error or fatal".into()),
    }
}

/// Returns a filter that applies `level` to Orca's crates and `WARN` to other crates. It suppresses openraft's warning
/// that a caller has stopped waiting for a response.
fn default_filter(level: LevelFilter) -> Targets {
    let others = Targets::new().with_default(LevelFilter::WARN);
    let others = others.with_target("openraft::raft::responder", LevelFilter::ERROR);
    // h2 warns once per connection that resets too many streams, so any peer could fill the log.
    let others = others.with_target("h2", LevelFilter::ERROR);
    others.with_targets(["agent", "compose", "image", "manager", "net", "orca", "shim"].map(|name| (name, level)))
}

/// Parses the daemon's `--log` value: either a level, or a list such as `info,openraft=debug`. In a list, a level
/// without a module applies to all other modules.
///
/// # Errors
/// Returns a message if a level or module name is invalid. `trace` is rejected, because release builds compile out the
/// libraries' trace messages (ADR 43).
pub fn parse_filter(text: &str) -> Result<Targets, String> {
    let level = |level_name: &str| match level_name {
        "off" => Ok(LevelFilter::OFF),
        _ => level(&level_name.to_ascii_lowercase())
            .map_err(|_| format!("{level_name:?} is not a log level: expected off, error, warn, info or debug")),
    };
    if !text.contains([',', '=']) {
        return level(text).map(default_filter);
    }
    let is_module =
        |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_:".contains(&b));
    text.split(',').try_fold(Targets::new(), |filter, part| match part.split_once('=') {
        None => Ok(filter.with_default(level(part)?)),
        Some((module, level_name)) if is_module(module) => Ok(filter.with_target(module, level(level_name)?)),
        Some((other, _)) => Err(format!("{other:?} is not a module name such as manager::raft")),
    })
}

/// Installs the global `tracing` subscriber, which writes the events that pass `filter` to standard error.
pub fn init(filter: Targets, coloured: bool) {
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(coloured);
    tracing_subscriber::registry().with(lines.fmt_fields(EscapedFields)).with(filter).init();
}

/// Escapes control characters and newlines in messages and fields, so that a peer's text can neither control the
/// terminal nor forge a log line.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(writer, "{}", SafeText::new(&text.replace('\n', "\\n")))
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn bare_level_applies_to_orca_and_list_to_named_modules() {
        let enabled = |text, module, level| parse_filter(text).unwrap().would_enable(module, &level);
        assert!(enabled("debug", "manager::raft", Level::DEBUG) && !enabled("INFO", "manager::raft", Level::DEBUG));
        assert!(enabled("debug", "hyper", Level::WARN) && !enabled("debug", "hyper", Level::INFO));
        assert!(enabled("debug", "h2", Level::ERROR) && !enabled("debug", "h2", Level::WARN));
        assert!(enabled("info,openraft=debug", "openraft::core", Level::DEBUG));
        assert!(enabled("info,openraft=debug", "h2", Level::INFO) && !enabled("info,h2=off", "h2", Level::ERROR));
    }

    #[test]
    fn invalid_filter_error_names_the_bad_part() {
        for (text, named) in [("trace", "trace"), ("h2=trace", "trace"), ("loud", "loud"), ("[span]=debug", "[span]")] {
            assert!(parse_filter(text).unwrap_err().starts_with(&format!("{named:?} is ")), "{text}");
        }
    }

    #[test]
    fn log_fields_cannot_contain_control_characters_or_newlines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap()).with_ansi(false);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines.fmt_fields(EscapedFields)), || {
            tracing::warn!(host = %"a\x1b[2J\u{9b}\nERROR forged", "from {}", "b\r\u{202e}");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(log.ends_with("from b\\u000d\\u202e host=a\\u001b[2J\\u009b\\nERROR forged\n"), "{log:?}");
    }
}
