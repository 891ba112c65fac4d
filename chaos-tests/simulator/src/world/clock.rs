//! Simulated node clocks. Each clock drifts slightly, and its wall-clock time occasionally jumps.

use std::time::Duration;

use model::Timestamp;
use testkit::Random;

/// The rate of a clock without drift, in milliseconds per second.
const NOMINAL_RATE: u32 = 1000;
/// The maximum drift in milliseconds per second. The clock rates of two machines differ by less than 1%.
const MAX_DRIFT: u32 = 4;
/// The maximum skew of a reasonably synchronized clock, in seconds.
const MAX_SKEW_SECS: u64 = 25;
const DAY: i64 = 86_400;

/// The clock of one node.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    /// Milliseconds counted per real second.
    rate: u32,
    /// Seconds by which the wall clock is ahead. Negative if it is behind.
    skew_secs: i64,
}

impl Clock {
    /// Creates a clock with a random drift and no skew.
    pub fn new(random: &mut Random) -> Self {
        let faster = u32::try_from(random.below(u64::from(2 * MAX_DRIFT + 1))).unwrap_or_default();
        Self { rate: NOMINAL_RATE - MAX_DRIFT + faster, skew_secs: 0 }
    }

    /// Steps the wall clock to a new random skew. The monotonic time is not affected.
    pub fn step(&mut self, random: &mut Random) {
        self.skew_secs = random_skew(random);
    }

    /// Converts a real duration to the duration that this clock measures.
    pub fn to_local(self, time: Duration) -> Duration {
        time * self.rate / NOMINAL_RATE
    }

    /// Converts a duration measured by this clock to a real duration.
    pub fn to_real(self, counted: Duration) -> Duration {
        // Round up, so that this clock has measured at least `counted` after the returned duration.
        counted * NOMINAL_RATE / self.rate + Duration::from_nanos(1)
    }

    /// Returns this clock's wall-clock reading at the true time `time`.
    pub fn wall_time(self, time: Timestamp) -> Timestamp {
        skewed(time, self.skew_secs)
    }
}

/// Returns a random clock skew in seconds. Occasionally the skew includes a full day in either direction.
pub fn random_skew(random: &mut Random) -> i64 {
    let seconds = i64::try_from(random.below(2 * MAX_SKEW_SECS + 1)).unwrap_or_default();
    let days = random.pick(&[0, 0, 0, 0, 0, 0, 0, 0, 1, -1]).unwrap_or_default();
    seconds - MAX_SKEW_SECS.cast_signed() + days * DAY
}

/// Returns `time` shifted by `skew_secs` seconds.
pub fn skewed(time: Timestamp, skew_secs: i64) -> Timestamp {
    Timestamp(time.0 + skew_secs * 1_000_000_000)
}
