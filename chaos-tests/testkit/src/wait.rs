//! Polling for a condition.

use std::time::{Duration, Instant};

/// How long a test waits for a daemon or a cluster before it fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How long and how often to check a condition.
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    /// Creates a wait that pauses for `millis` between checks, and gives up after [`TIMEOUT`].
    pub const fn every_millis(millis: u64) -> Self {
        Self { timeout: TIMEOUT, interval: Duration::from_millis(millis) }
    }

    /// Replaces the timeout.
    pub const fn for_secs(self, secs: u64) -> Self {
        Self { timeout: Duration::from_secs(secs), ..self }
    }

    /// Polls `done`, and returns whether it became true before the timeout.
    pub fn poll(self, mut done: impl FnMut() -> bool) -> bool {
        let start = Instant::now();
        while !done() {
            if start.elapsed() >= self.timeout {
                return false;
            }
            std::thread::sleep(self.interval);
        }
        true
    }

    /// Polls until `done` returns true. Panics with the description `what` on timeout.
    #[track_caller]
    pub fn until(self, what: &str, done: impl FnMut() -> bool) {
        assert!(self.poll(done), "timed out after {:?} waiting until {what}", self.timeout);
    }
}

#[test]
fn condition_is_checked_before_the_timeout() {
    let wait = Wait::every_millis(1).for_secs(0);
    assert!(wait.poll(|| true));
    assert!(!wait.poll(|| false));
}
