//! Tracks the first start of a container that a previous daemon has left behind.

use std::time::Duration;

use crate::clock::Now;

/// Whether a container is still being restored after a restart of the daemon. It is not saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    /// The container is this daemon's, or has since run or been started by a user.
    Done,
    /// The container is a previous daemon's, and this one has not failed to start it.
    Pending,
    /// All starts have failed since this monotonic time.
    Failing { since: Duration },
}

impl Recovery {
    /// Returns the state of a container whose last run has this `generation`.
    pub fn resume(generation: u64) -> Self {
        if generation > 0 { Self::Pending } else { Self::Done }
    }

    pub fn is_restoring(self) -> bool {
        self != Self::Done
    }

    /// Returns whether the starts have been failing for less than `grace`.
    pub fn is_within(self, grace: Duration, now: Now) -> bool {
        matches!(self, Self::Failing { since } if now.monotonic.saturating_sub(since) < grace)
    }

    pub fn on_failed_start(&mut self, now: Now) {
        if *self == Self::Pending {
            *self = Self::Failing { since: now.monotonic };
        }
    }
}
