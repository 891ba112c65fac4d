//! Wall-clock time, for display and records only. Deadlines are durations on a monotonic clock, which the I/O layers
//! own.

use std::time::Duration;

use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

/// The Unix epoch, as a date and time in UTC.
pub(crate) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Nanoseconds since 1970-01-01 UTC. Zero means "never".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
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

    /// Returns the time `seconds` after midnight UTC on the given date, saturating on overflow. Returns
    /// [`Self::NEVER`] if the date does not exist.
    pub fn from_date(year: i64, month: i64, day: i64, seconds: i64) -> Self {
        let date = || Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok();
        let Some(date) = date() else { return Self::NEVER };
        Self(date.duration_since(EPOCH.date()).as_secs().saturating_add(seconds).saturating_mul(1_000_000_000))
    }

    /// Returns the seconds since the Unix epoch, rounded down.
    pub const fn unix_seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// Returns the calendar date and time of day in UTC.
    pub fn to_utc(self) -> DateTime {
        Offset::UTC.to_datetime(self.to_jiff())
    }

    /// Converts to `jiff`'s type, whose range includes that of `self`.
    pub(crate) fn to_jiff(self) -> jiff::Timestamp {
        jiff::Timestamp::from_nanosecond(self.0.into()).unwrap_or(jiff::Timestamp::UNIX_EPOCH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_timestamps_format_as_rfc3339_and_convert_from_dates() {
        assert_eq!(Timestamp(0).to_rfc3339(), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(Timestamp(951_782_400_000_000_001).to_rfc3339(), "2000-02-29T00:00:00.000000001Z");
        assert_eq!(Timestamp(1_795_523_999_999_999_999).to_rfc3339(), "2026-11-24T12:39:59.999999999Z");
        assert_eq!(Timestamp(-1).to_rfc3339(), "1969-12-31T23:59:59.999999999Z");
        assert_eq!(Timestamp::from_date(2000, 2, 29, 0), Timestamp(951_782_400_000_000_000));
        assert_eq!(Timestamp::from_date(2026, 11, 24, 45_600), Timestamp(1_795_524_000_000_000_000));
        assert_eq!(
            Timestamp::from_date(9999, 12, 31, 0),
            Timestamp(i64::MAX),
            "the latest certificate expiry date saturates"
        );
        assert_eq!(Timestamp::from_date(2026, 2, 31, 0), Timestamp::NEVER);
    }

    #[test]
    fn elapsed_time_is_zero_when_clock_goes_back() {
        assert_eq!(Timestamp(5).since(Timestamp(9)), Duration::ZERO);
    }
}
