//! The parameters and preconditions that several streaming routes share.

use api::node::{Container, TerminalSize};
use api::types::ContainerPhase;
use docker_types::parse::detach_keys::{self, DetachKeys};

use crate::http::{ApiError, Query, Result};

/// Go's zero time, in the year 1, as Unix seconds. Go clients send it for a time that is not set.
const GO_ZERO_TIME: i64 = -62_135_596_800;

/// Parses Unix seconds with an optional fraction, and returns nanoseconds. A time that does not fit is clamped.
pub fn time(query: &Query, key: &'static str) -> Result<Option<i64>> {
    let Some(text) = query.get(key) else { return Ok(None) };
    match text.split('.').next().and_then(|seconds| seconds.parse::<i64>().ok()) {
        Some(GO_ZERO_TIME) => Ok(None),
        Some(seconds) if seconds.checked_mul(1_000_000_000).is_none() => {
            Ok(Some(if seconds < 0 { -1 } else { i64::MAX }))
        }
        _ => model::time_spec::parse_unix(text)
            .map(|at| Some(at.0))
            .map_err(|error| ApiError::bad_request(format!("invalid value for {key}: {error}"))),
    }
}

/// Parses the parameters `h` and `w`.
pub fn terminal_size(query: &Query) -> Result<TerminalSize> {
    match (query.number::<u16>("h")?, query.number::<u16>("w")?) {
        (Some(rows), Some(columns)) => Ok(TerminalSize { rows: rows.into(), columns: columns.into() }),
        _ => Err(ApiError::bad_request("the parameters h and w are required")),
    }
}

/// Parses a key sequence. An empty one selects the default.
pub fn detach_keys(text: &str) -> Result<DetachKeys> {
    DetachKeys::parse(if text.is_empty() { detach_keys::DEFAULT } else { text })
        .map_err(|error| ApiError::bad_request(format!("Invalid detach keys ({text:.64}) provided: {error}")))
}

pub fn phase(container: &Container) -> ContainerPhase {
    container.status.as_ref().map(|status| status.phase()).unwrap_or_default()
}

pub fn has_terminal(container: &Container) -> bool {
    container.spec.as_ref().is_some_and(|spec| spec.tty)
}

/// Returns status 409, with Docker's text, unless the container is running. `action` completes the message.
pub fn require_running(container: &Container, action: &str) -> Result<()> {
    let problem = match phase(container) {
        ContainerPhase::Running => return Ok(()),
        ContainerPhase::Paused => format!("paused, unpause the container before {action}"),
        ContainerPhase::Restarting => "restarting, wait until the container is running".into(),
        _ => "not running".into(),
    };
    Err(ApiError::conflict(format!("container {} is {problem}", container.id)))
}
