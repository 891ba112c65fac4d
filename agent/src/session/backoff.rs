//! Backoff and timeouts for reconnecting to managers. Pure.

use std::time::Duration;

/// Initial delay before reconnecting. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Maximum timeout for connecting to a remote manager.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The connect timeout as a multiple of the current backoff delay. Early timeouts are short, so that this node can try
/// another manager before it is marked down if one manager hangs.
const CONNECT_FACTOR: u32 = 10;

/// The backoff state of the attempts to connect to a manager.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff {
    /// The number of attempts that failed or whose sessions ended.
    pub failures: usize,
    /// The number of times that the delay has doubled since the last accepted session.
    doublings: u32,
}

impl Backoff {
    fn delay(self) -> Duration {
        model::backoff::exponential(BACKOFF_MIN, BACKOFF_MAX, self.doublings)
    }

    /// Returns the timeout for the next connection attempt.
    pub fn connect_timeout(self) -> Duration {
        (self.delay() * CONNECT_FACTOR).min(CONNECT_TIMEOUT)
    }

    /// Resets the delay after a manager has accepted the session.
    pub fn succeeded(&mut self) {
        self.doublings = 0;
    }

    /// Records a failed attempt or an ended session, and returns the delay before the next attempt. The delay doubles
    /// only after each of the `managers` has been tried.
    pub fn failed(&mut self, managers: usize) -> Duration {
        self.failures += 1;
        if self.failures.is_multiple_of(managers.max(1)) {
            self.doublings = self.doublings.saturating_add(1);
        }
        self.delay()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `docs/guides/cluster.md` promises that a partitioned node retries at least every five seconds.
    #[test]
    fn retries_within_five_seconds_after_long_partition() {
        let (mut attempts, mut elapsed) = (Backoff::default(), Duration::ZERO);
        while elapsed < Duration::from_secs(3600) {
            let took = attempts.connect_timeout() + attempts.failed(3);
            assert!(took <= Duration::from_secs(5), "{attempts:?}");
            elapsed += took;
        }
        attempts.succeeded();
        assert_eq!(attempts.connect_timeout(), Duration::from_millis(500));
    }
}
