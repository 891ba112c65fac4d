//! Backoff and timeouts for reconnecting to managers. Pure.

use std::time::Duration;

/// Initial delay before reconnecting. It doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Maximum timeout for connecting to a remote manager.
pub(crate) const CONNECT: Duration = Duration::from_secs(3);
/// The connect timeout as a multiple of the current backoff. It starts short, so that one hung manager does not use up
/// the time after which this node is marked down.
const CONNECT_FACTOR: u32 = 10;

/// The backoff state of the attempts to connect to a manager.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempts {
    /// The number of attempts that failed or whose sessions ended.
    pub(super) failures: usize,
    backoff: Duration,
}

impl Default for Attempts {
    fn default() -> Self {
        Self { failures: 0, backoff: BACKOFF_MIN }
    }
}

impl Attempts {
    /// Returns the timeout for the next connection attempt.
    pub(super) fn patience(self) -> Duration {
        (self.backoff * CONNECT_FACTOR).min(CONNECT)
    }

    /// Resets the delay after a manager has accepted the session.
    pub(super) fn succeeded(&mut self) {
        self.backoff = BACKOFF_MIN;
    }

    /// Records a failed attempt or an ended session, and returns the delay before the next attempt. The delay doubles
    /// only after each of the `managers` has been tried.
    pub(super) fn failed(&mut self, managers: usize) -> Duration {
        self.failures += 1;
        if self.failures.is_multiple_of(managers.max(1)) {
            self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
        }
        self.backoff
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `docs/OPERATIONS.md` promises this for a partitioned node.
    #[test]
    fn after_an_hour_alone_the_next_manager_is_tried_within_five_seconds() {
        let (mut attempts, mut alone) = (Attempts::default(), Duration::ZERO);
        while alone < Duration::from_secs(3600) {
            let took = attempts.patience() + attempts.failed(3);
            assert!(took <= Duration::from_secs(5), "{attempts:?}");
            alone += took;
        }
        attempts.succeeded();
        assert_eq!(attempts.patience(), Duration::from_millis(500));
    }
}
