//! Sets up logging to standard error. CLI commands use `--debug` and `--log-level`, and the daemon uses `--log`.

pub mod journal;
mod rate_limit;
mod rotation;

use std::path::Path;
use std::sync::OnceLock;

use clap::Args;
use tracing_subscriber::Registry;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::fmt::format::{DefaultFields, Format, Writer};
use tracing_subscriber::fmt::{FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use self::rate_limit::RateLimitedFormat;
use crate::opts::ValueError;
use crate::output::safe::SafeText;
use crate::output::{options, screen, terminal};
use rotation::LogRotation;

/// The size at which the background daemon's log is rotated.
const DAEMON_LOG_MAX_BYTES: u64 = 10 << 20;

/// The size at which netd's log is rotated. The log is in the run directory, which is usually in RAM.
const NETD_LOG_MAX_BYTES: u64 = 1 << 20;

/// The crates that a log level without a module name, such as `debug`, applies to.
const ORCA_CRATES: &[&str] = &[
    "agent",
    "builder",
    "client",
    "compose",
    "daemon",
    "docker_api",
    "image",
    "manager",
    "net",
    "orca",
    "registry",
    "shim",
];

type FilterSetter = Box<dyn Fn(EnvFilter) + Send + Sync>;

/// Replaces the filter of the global subscriber.
static FILTER_SETTER: OnceLock<FilterSetter> = OnceLock::new();

/// Replaces the filter that logging was initialized with.
pub fn set_filter(filter: EnvFilter) {
    if let Some(set) = FILTER_SETTER.get() {
        set(filter);
    }
}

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
        init(default_filter(level), options::is_coloured(terminal::stderr_is_terminal()), None, Format::default());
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

/// Returns a filter that applies `level` to Orca's crates and `WARN` to other crates.
fn default_filter(level: LevelFilter) -> EnvFilter {
    // Suppress two noisy warnings. openraft warns when a caller has stopped waiting for a response. h2 warns about each
    // connection that resets too many streams, which would let any peer fill the log.
    // openraft also logs every failed request to a manager that is down, which `manager::raft` reports once.
    let others = "warn,openraft::raft::responder=error,h2=error,openraft::core::heartbeat=error,\
                  openraft::replication=error,openraft::replication::snapshot_transmitter=off,\
                  openraft::engine::handler::replication_handler=error";
    EnvFilter::new(ORCA_CRATES.iter().fold(others.to_owned(), |list, name| format!("{list},{name}={level}")))
}

/// Parses the daemon's `--log` value: either a level, which applies to Orca's crates, or a list of [`EnvFilter`]
/// directives such as `info,openraft=debug`. In a list, a level without a module applies to all other modules.
///
/// # Errors
/// Returns a message if a level or directive is invalid. A word without `=` must be a level: `EnvFilter` would read a
/// misspelled level as a module name and log nothing.
pub fn parse_filter(text: &str) -> Result<EnvFilter, ValueError> {
    let level = |name: &str| match name.to_ascii_lowercase().as_str() {
        "off" => Ok(LevelFilter::OFF),
        "trace" => Ok(LevelFilter::TRACE),
        other => level(other)
            .map_err(|_| format!("{name:?} is not a log level: expected off, error, warn, info, debug or trace")),
    };
    if !text.contains([',', '=']) {
        return Ok(default_filter(level(text)?));
    }

    // A module name, which may be followed or replaced by a `[span]`.
    let is_selector = |selector: &str| {
        let module = selector.split('[').next().unwrap_or_default();
        !selector.is_empty() && module.bytes().all(|b| b.is_ascii_alphanumeric() || b"_:".contains(&b))
    };
    let directives = text.split(',').map(|part| match part.rsplit_once('=') {
        None => Ok(level(part)?.to_string()),
        Some((selector, name)) if is_selector(selector) => Ok(format!("{selector}={}", level(name)?)),
        Some((other, _)) => Err(format!("{other:?} is not a module name such as manager::raft")),
    });

    let directives = directives.collect::<Result<Vec<_>, String>>()?;
    EnvFilter::try_new(directives.join(",")).map_err(|error| error.to_string().into())
}

/// Initializes logging for the daemon. Rotates the log if standard error is the file `background_log`.
pub fn init_daemon(filter: EnvFilter, background_log: &Path) {
    let rotation = LogRotation::new(std::io::stderr(), background_log, DAEMON_LOG_MAX_BYTES);
    let coloured = std::io::IsTerminal::is_terminal(&std::io::stderr());
    init(filter, coloured, rotation, RateLimitedFormat::new(coloured));
}

/// Initializes logging for netd. Rotates the log if standard error is a file named `log_name`.
pub fn init_netd(log_name: &str) {
    let log = std::fs::read_link("/proc/self/fd/2").ok().filter(|path| path.ends_with(log_name));
    let rotation = log.and_then(|path| LogRotation::new(std::io::stderr(), &path, NETD_LOG_MAX_BYTES));
    // Silence boringtun, which would log every retry to an unresponsive peer without naming the peer.
    init(EnvFilter::new("warn,boringtun=off"), false, rotation, RateLimitedFormat::new(false));
}

/// Installs the global `tracing` subscriber, which writes the events that pass `filter` to standard error.
fn init(
    filter: EnvFilter,
    coloured: bool,
    rotation: Option<LogRotation>,
    format: impl FormatEvent<Registry, EscapedFields> + Send + Sync + 'static,
) {
    let (filter, handle) = tracing_subscriber::reload::Layer::new(filter);
    let _ = FILTER_SETTER.set(Box::new(move |filter: EnvFilter| {
        // This fails only if the subscriber is gone.
        let _ = handle.reload(filter);
    }));

    let writer = move || {
        if let Some(rotation) = &rotation {
            // The lock keeps other threads from writing between the copy and the truncation.
            rotation.rotate_if_full(std::io::stderr().lock());
        }
        screen::RawStderr
    };
    // Also rotate at startup, for a process that fails repeatedly before it logs an event.
    writer();
    let lines = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(coloured);
    tracing_subscriber::registry().with(lines.fmt_fields(EscapedFields).event_format(format)).with(filter).init();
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

    /// Evaluates to whether the `--log` value `$filter` enables events of `$level` in the module `$target`.
    macro_rules! enabled {
        ($filter:literal, $target:literal, $level:ident) => {{
            let subscriber = tracing_subscriber::registry().with(parse_filter($filter).unwrap());
            tracing::subscriber::with_default(subscriber, || tracing::enabled!(target: $target, Level::$level))
        }};
    }

    #[test]
    fn single_level_applies_to_orca_crates_and_directives_to_named_modules() {
        assert!(enabled!("debug", "manager::raft", DEBUG));
        assert!(!enabled!("INFO", "manager::raft", DEBUG));
        assert!(enabled!("info", "daemon::serve", INFO));
        assert!(enabled!("info", "docker_api", INFO));
        assert!(enabled!("debug", "hyper", WARN));
        assert!(!enabled!("debug", "hyper", INFO));
        assert!(enabled!("debug", "h2", ERROR));
        assert!(!enabled!("debug", "h2", WARN));
        assert!(enabled!("info,openraft=debug", "openraft::core", DEBUG));
        assert!(enabled!("info,openraft=debug", "h2", INFO));
        assert!(!enabled!("info,h2=off", "h2", ERROR));
    }

    #[test]
    fn trace_level_and_span_directives_are_accepted() {
        assert!(enabled!("trace", "agent", TRACE));
        assert!(!enabled!("trace", "h2", TRACE));
        assert!(enabled!("h2=trace", "h2", TRACE));
        assert!(parse_filter("info,[span]=debug").is_ok());
    }

    #[test]
    fn invalid_filter_error_names_the_bad_part() {
        for (text, named) in [("loud", "loud"), ("h2=loud", "loud"), ("info,loud", "loud"), ("a b=debug", "a b")] {
            assert!(parse_filter(text).unwrap_err().to_string().starts_with(&format!("{named:?} is ")), "{text}");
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
