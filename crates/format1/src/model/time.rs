//! Wall-clock time, for display and records only. Deadlines are durations on a monotonic clock, which the I/O layers
//! own.

use std::time::Duration;

/// Nanoseconds since 1970-01-01 UTC. Zero means "never".
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The zero time, which means that the event has not happened.
    pub const NEVER: Self = Self(0);

    /// Returns whether the timestamp is not [`Self::NEVER`].
    pub const fn is_set(self) -> bool {
        self.0 != 0
    }

    /// Returns the time elapsed since `earlier`, or zero if the clock was set back in between.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Returns this time plus `duration`, saturating on overflow.
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }
}
