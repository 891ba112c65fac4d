//! The lease file that fences singleton containers. The agent rewrites the file whenever a manager renews the node's
//! lease. The shim enforces the lease even if the agent is dead or hung.
//!
//! ```text
//! orca-lease 1
//! 5023000000000
//! ```
//! The number is the expiry time in nanoseconds of `CLOCK_BOOTTIME`, which keeps counting while the machine is
//! suspended.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

const FIRST_LINE: &str = "orca-lease 1\n";

/// The lease settings of a container that may run only while its node holds a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// The path of the lease file.
    pub file: PathBuf,
    /// How long the shim waits after the lease expires before it kills the container. During this time, the agent can
    /// stop the container gracefully.
    pub grace: Duration,
}

/// Returns the contents of the lease file for a lease that expires at `until`.
#[must_use]
pub fn lease_text(until: Duration) -> String {
    format!("{FIRST_LINE}{}\n", until.as_nanos())
}

/// Parses a lease file and returns the expiry time, or `None` if the file is malformed.
#[must_use]
pub fn parse_lease(text: &str) -> Option<Duration> {
    let nanos = text.strip_prefix(FIRST_LINE)?.strip_suffix('\n')?;
    nanos.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_round_trips_and_truncated_file_is_rejected() {
        let text = lease_text(Duration::from_millis(5023));
        assert_eq!(text, "orca-lease 1\n5023000000\n");
        assert_eq!(parse_lease(&text), Some(Duration::from_millis(5023)));
        for length in 0..text.len() {
            assert_eq!(parse_lease(&text[..length]), None);
        }
    }
}
