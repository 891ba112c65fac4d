//! Sets up logging to standard error. CLI commands use `--debug` and `--log-level`, and the daemon uses `--log`.

#[cfg_attr(not(feature = "daemon"), expect(dead_code, reason = "a client only detects the journal"))]
pub mod journal;
#[cfg(feature = "daemon")]
mod node;
#[cfg(feature = "daemon")]
mod rate_limit;
#[cfg(feature = "daemon")]
mod rotation;

use clap::Args;
use tracing_subscriber::Registry;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{EnvFilter, LevelFilter};
use tracing_subscriber::fmt::format::{DefaultFields, Format, Writer};
use tracing_subscriber::fmt::{FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

#[cfg(feature = "daemon")]
pub use self::node::{init_daemon, init_netd, parse_filter, set_filter};
use crate::output::safe::SafeText;
use crate::output::{mode, screen, terminal};

/// The crates that a log level without a module name, such as `debug`, applies to.
const ORCA_CRATES: &[&str] = &[
    "agent",
    "build_client",
    "builder",
    "client",
    "compose",
    "daemon",
    "docker_api",
    "image",
    "image_io",
    "manager",
    "net",
    "orca",
    "registry",
    "shim",
];

type FilterSetter = Box<dyn Fn(EnvFilter) + Send + Sync>;

/// The logging flags of the CLI. Nothing is logged by default.
#[derive(Debug, Clone, Default, Args)]
pub struct LogArgs {
    /// Enable debug logging to standard error
    #[arg(short = 'D', long)]
    debug: bool,
    /// Least severe messages to log: debug, info, warn, error or fatal
    #[arg(short, long, value_name = "LEVEL", value_parser = level)]
    log_level: Option<LevelFilter>,
}

impl LogArgs {
    /// Initializes logging if a logging flag was given.
    pub fn init(&self) {
        let Some(level) = self.level() else { return };
        let _ =
            init(default_filter(level), mode::is_coloured(terminal::stderr_is_terminal()), || {}, Format::default());
    }

    /// Returns the level that the flags select, if any was given.
    pub fn level(&self) -> Option<LevelFilter> {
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

/// Installs the global `tracing` subscriber, which writes the events that pass `filter` to standard error.
fn init(
    filter: EnvFilter,
    coloured: bool,
    before_write: impl Fn() + Send + Sync + 'static,
    format: impl FormatEvent<Registry, EscapedFields> + Send + Sync + 'static,
) -> FilterSetter {
    let (filter, handle) = tracing_subscriber::reload::Layer::new(filter);
    let writer = move || {
        before_write();
        screen::RawStderr
    };
    let lines = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(coloured);
    tracing_subscriber::registry().with(lines.fmt_fields(EscapedFields).event_format(format)).with(filter).init();

    // This fails only if the subscriber is gone.
    Box::new(move |filter| drop(handle.reload(filter)))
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
