//! The times that users give to `--since`, `--until` and `--filter until=`.

pub use jiff::tz::TimeZone;
use thiserror::Error;

use crate::{Timestamp, duration, rfc3339};

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Why a time was rejected. Each variant holds the input.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TimeSpecError {
    #[error("invalid time {0:?}: expected a duration (10m), a timestamp (2026-01-02T15:04:05Z) or Unix seconds")]
    Invalid(String),
    #[error("invalid time {0:?}: expected Unix seconds")]
    NotUnix(String),
}

/// Parses Unix seconds, a duration before `now` such as `10m` or `2d`, or an RFC 3339 timestamp whose trailing fields
/// may be omitted.
///
/// Follows Docker's `GetTimestamp`: `0` is the Unix epoch and not a duration, and a timestamp without a zone has the
/// UTC offset that `zone` has at `now`.
///
/// # Errors
/// Fails if the text has none of these forms, the date does not exist, or the time is out of range.
pub fn parse(text: &str, now: Timestamp, zone: &TimeZone) -> Result<Timestamp, TimeSpecError> {
    let before_now = || {
        let nanos = i64::try_from(duration::parse_with_days(text).ok()?.as_nanos()).ok()?;
        Some(Timestamp(now.0.saturating_sub(nanos)))
    };
    let absolute = || rfc3339::parse_abbreviated(text, zone.to_offset(now.to_jiff()));
    unix(text).or_else(before_now).or_else(absolute).ok_or_else(|| TimeSpecError::Invalid(text.into()))
}

/// Parses `SECONDS[.FRACTION]` since the Unix epoch. As in Go's `time.Unix`, the fraction is added even if the seconds
/// are negative.
///
/// # Errors
/// Fails if the text is malformed, has more than nine fractional digits, or is out of range.
pub fn parse_unix(text: &str) -> Result<Timestamp, TimeSpecError> {
    unix(text).ok_or_else(|| TimeSpecError::NotUnix(text.into()))
}

/// Formats a time for [`parse_unix`], without loss of precision.
pub fn format_unix(at: Timestamp) -> String {
    format!("{}.{:09}", at.unix_seconds(), at.0.rem_euclid(NANOS_PER_SECOND))
}

fn unix(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let seconds: i64 = seconds.parse().ok()?;
    let nanos: i64 = format!("{fraction:0<9}").parse().ok()?;
    Some(Timestamp(seconds.checked_mul(NANOS_PER_SECOND)?.checked_add(nanos)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, now: Timestamp) -> Result<Timestamp, TimeSpecError> {
        super::parse(text, now, &TimeZone::UTC)
    }

    #[test]
    fn parses_durations_unix_seconds_and_rfc3339() {
        let now = Timestamp(1_000_000_000_000);
        assert_eq!(parse("10s", now), Ok(Timestamp(990_000_000_000)));
        assert_eq!(parse("5", now), Ok(Timestamp(5_000_000_000)));
        assert_eq!(parse("5.25", now), Ok(Timestamp(5_250_000_000)));

        let at = "2026-11-24T12:39:59.999999999Z";
        assert_eq!(parse(at, now).map(Timestamp::to_rfc3339), Ok(at.into()));
        assert_eq!(parse("2026-11-24T13:39:59.999999999+01:00", now), parse(at, now));
        assert_eq!(parse("1970-01-01T02:03", now), Ok(Timestamp(7_380_000_000_000)));
        assert_eq!(parse("1970-01-01T02Z", now), Ok(Timestamp(7_200_000_000_000)));
        assert_eq!(parse("1970-01-02", now), Ok(Timestamp(86_400_000_000_000)));

        for bad in ["", "x", "2026-13-01", "2026-02-31", "12:00", "1.0000000001", "2026-11-24T"] {
            assert!(parse(bad, now).is_err(), "{bad}");
        }
    }

    #[test]
    fn until_accepts_timestamps_and_durations() {
        for (text, time) in [
            ("1970-01-01T00:01:00Z", Some(60)),
            ("77", Some(77)),
            ("77.5", Some(77)),
            ("1h30m", Some(1_000_000 - 5400)),
            ("2d", Some(1_000_000 - 172_800)),
            ("1.5h", Some(1_000_000 - 5400)),
            ("", None),
            ("h", None),
            ("5 weeks", None),
            ("9999999999999999999999h", None),
        ] {
            let parsed = parse(text, Timestamp(1_000_000 * NANOS_PER_SECOND));
            assert_eq!(parsed.ok().map(Timestamp::unix_seconds), time, "{text}");
        }
    }

    #[test]
    fn zero_without_unit_parses_as_unix_epoch() {
        let now = Timestamp(77);
        assert_eq!((parse("0", now), parse("0s", now)), (Ok(Timestamp(0)), Ok(now)));
    }

    #[test]
    fn time_without_a_zone_uses_the_current_local_offset() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let winter = Timestamp::from_date(2026, 1, 15, 0);
        let summer = Timestamp::from_date(2026, 7, 15, 0);
        for (text, now, utc) in [
            ("2026-01-02", winter, "2026-01-01T23:00:00Z"),
            ("2026-01-02T15:04", winter, "2026-01-02T14:04:00Z"),
            ("2026-01-02", summer, "2026-01-01T22:00:00Z"),
            ("2026-01-02Z", winter, "2026-01-02T00:00:00Z"),
            ("2026-01-02-05:00", winter, "2026-01-02T05:00:00Z"),
            ("1970-01-01", winter, "1969-12-31T23:00:00Z"),
        ] {
            assert_eq!(super::parse(text, now, &zone).unwrap(), rfc3339::parse(utc.as_bytes()).unwrap(), "{text}");
        }
    }

    #[test]
    fn unix_format_round_trips() {
        for at in [0, 1, -1, -3_600_000_000_000, i64::MAX].map(Timestamp) {
            assert_eq!(parse_unix(&format_unix(at)), Ok(at));
        }
    }
}
