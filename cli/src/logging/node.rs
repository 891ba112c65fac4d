//! The logs of the daemon and netd.

use std::path::Path;
use std::sync::OnceLock;

use tracing_subscriber::filter::{EnvFilter, LevelFilter};

use super::rate_limit::RateLimitedFormat;
use super::rotation::LogRotation;
use super::{FilterSetter, default_filter, init, level};
use crate::opts::ValueError;

/// The size at which the background daemon's log is rotated.
const DAEMON_LOG_MAX_BYTES: u64 = 10 << 20;

/// The size at which netd's log is rotated. The log is in the run directory, which is usually in RAM.
const NETD_LOG_MAX_BYTES: u64 = 1 << 20;

/// Replaces the filter of the global subscriber.
static FILTER_SETTER: OnceLock<FilterSetter> = OnceLock::new();

/// Replaces the filter that logging was initialized with.
pub fn set_filter(filter: EnvFilter) {
    if let Some(set) = FILTER_SETTER.get() {
        set(filter);
    }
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
    init_rotated(filter, coloured, rotation);
}

/// Initializes logging for netd. Rotates the log if standard error is a file named `log_name`.
pub fn init_netd(log_name: &str) {
    let log = std::fs::read_link("/proc/self/fd/2").ok().filter(|path| path.ends_with(log_name));
    let rotation = log.and_then(|path| LogRotation::new(std::io::stderr(), &path, NETD_LOG_MAX_BYTES));
    // Silence boringtun, which would log every retry to an unresponsive peer without naming the peer.
    init_rotated(EnvFilter::new("warn,boringtun=off"), false, rotation);
}

fn init_rotated(filter: EnvFilter, coloured: bool, rotation: Option<LogRotation>) {
    let rotate = move || {
        if let Some(rotation) = &rotation {
            // The lock keeps other threads from writing between the copy and the truncation.
            rotation.rotate_if_full(std::io::stderr().lock());
        }
    };

    // Also rotate at startup, for a process that fails repeatedly before it logs an event.
    rotate();
    let _ = FILTER_SETTER.set(init(filter, coloured, rotate, RateLimitedFormat::new(coloured)));
}
