//! The monotonic and wall clocks. Pure modules take a [`Now`] as an argument instead of reading a clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Timestamp;
use rustix::time::{ClockId, clock_gettime};

/// A reading of the monotonic and wall clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The `CLOCK_BOOTTIME` reading, used for deadlines.
    pub monotonic: Duration,
    /// The wall-clock time, used for display.
    pub wall: Timestamp,
}

/// Returns the current time. The monotonic part uses `CLOCK_BOOTTIME`, which keeps counting while the machine is
/// suspended.
pub fn now() -> Now {
    let boot = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(boot.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(boot.tv_nsec).unwrap_or(0);
    Now { monotonic: Duration::new(seconds, nanos), wall: wall() }
}

/// Returns the wall-clock time, for display and persisted records.
pub fn wall() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}
