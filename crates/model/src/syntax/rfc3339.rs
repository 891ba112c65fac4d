//! Parses and formats RFC 3339 timestamps. `jiff` does the calendar arithmetic.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use thiserror::Error;

use crate::time::{EPOCH, Timestamp};

/// The error returned for text that is not an RFC 3339 timestamp, or for a time that [`Timestamp`] cannot represent. It
/// contains the input.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid timestamp {0:?}: expected a time such as 2026-01-02T15:04:05Z")]
pub struct Rfc3339Error(String);

/// Parses a timestamp such as `2006-01-02T15:04:05.999999999Z`. The fraction is optional and is truncated to
/// nanoseconds. The zone is `Z` or a numeric offset.
///
/// # Errors
/// Fails if the text is malformed, the date does not exist, or the year is outside about 1678 to 2262.
pub fn parse(text: &[u8]) -> Result<Timestamp, Rfc3339Error> {
    let parsed = parse_complete(text).and_then(to_timestamp);
    parsed.ok_or_else(|| Rfc3339Error(String::from_utf8_lossy(text).into_owned()))
}

/// Parses a timestamp like [`parse`], but into whole seconds since the Unix epoch, which covers the years 0 to 9999.
/// Returns `None` if the text is invalid.
pub fn parse_utc(text: &str) -> Option<i64> {
    let since_epoch = parse_complete(text.as_bytes())?;
    Some(since_epoch.as_secs() - i64::from(since_epoch.subsec_nanos() < 0))
}

/// Parses a timestamp whose trailing fields may be omitted, down to a bare date. A timestamp without a zone uses the
/// UTC offset `local`.
pub(crate) fn parse_abbreviated(text: &str, local: Offset) -> Option<Timestamp> {
    let fields = scan(text.as_bytes())?;
    to_timestamp(fields.wall_clock - SignedDuration::from_secs(fields.offset.unwrap_or(local.seconds()).into()))
}

/// Formats `seconds` since the Unix epoch and `nanos` as `2006-01-02T15:04:05.000000000Z`. The fraction is omitted if
/// `nanos` is zero. Times after the year 9999 saturate.
pub fn format_utc(seconds: i64, nanos: u32) -> String {
    let whole = format_seconds(EPOCH.saturating_add(SignedDuration::from_secs(seconds)));
    if nanos == 0 { format!("{whole}Z") } else { format!("{whole}.{nanos:09}Z") }
}

/// Formats `time` without a fraction or zone.
fn format_seconds(time: DateTime) -> String {
    let year = time.year();
    let month = time.month();
    let day = time.day();
    format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second())
}

impl Timestamp {
    /// Formats the time as RFC 3339 in UTC with nine fractional digits, as in Docker's JSON output.
    pub fn to_rfc3339(self) -> String {
        format!("{:.9}", self.to_jiff())
    }

    /// Formats the time like Go's `RFC3339Nano`, which omits trailing zeros of the fraction.
    pub fn to_rfc3339_trimmed(self) -> String {
        self.to_jiff().to_string()
    }
}

fn to_timestamp(since_epoch: SignedDuration) -> Option<Timestamp> {
    i64::try_from(since_epoch.as_nanos()).ok().map(Timestamp)
}

/// Returns the time since the Unix epoch of a timestamp that has every field that RFC 3339 requires.
fn parse_complete(text: &[u8]) -> Option<SignedDuration> {
    let fields = scan(text).filter(|fields| fields.is_complete)?;
    Some(fields.wall_clock - SignedDuration::from_secs(fields.offset?.into()))
}

/// A scanned timestamp.
struct Fields {
    /// The time since 1970-01-01T00:00:00 in the timestamp's own zone.
    wall_clock: SignedDuration,
    /// Seconds east of UTC, if a zone was given.
    offset: Option<i32>,
    /// Whether all fields up to the seconds are present and zero-padded.
    is_complete: bool,
}

/// Scans `YYYY-MM-DD[Thh[:mm[:ss[.fraction]]]][zone]`. Does not allocate, because it runs for every log line.
fn scan(text: &[u8]) -> Option<Fields> {
    let mut input = Scanner(text);
    let year = input.number(4).filter(|_| text.len() - input.0.len() == 4)?;
    let month = input.field(b"-")?;
    let day = input.field(b"-")?;
    let mut clock = [0; 3];
    for (value, separators) in clock.iter_mut().zip([&b"Tt "[..], b":", b":"]) {
        let Some(field) = input.field(separators) else { break };
        *value = field;
    }

    let is_complete = text.len() - input.0.len() == "2006-01-02T15:04:05".len();
    let nanos = if input.skip(b".") { input.fraction()? } else { 0 };
    let offset = if input.0.is_empty() { None } else { Some(input.zone()?) };
    let [hour, minute, second] = clock;

    // `jiff` has no leap seconds, so second 60 is the start of the next minute.
    let leap = i8::from(second == 60);
    let time = DateTime::new(year, month, day, hour, minute, second - leap, nanos).ok()?;
    let wall_clock = time.duration_since(EPOCH) + SignedDuration::from_secs(leap.into());
    input.0.is_empty().then_some(Fields { wall_clock, offset, is_complete })
}

/// The input that remains to be scanned.
struct Scanner<'a>(&'a [u8]);

impl<'a> Scanner<'a> {
    /// Consumes the next byte if it is one of `bytes`.
    fn skip(&mut self, bytes: &[u8]) -> bool {
        let found = self.0.first().is_some_and(|next| bytes.contains(next));
        self.0 = &self.0[usize::from(found)..];
        found
    }

    /// Consumes at least one and at most `max` digits.
    fn digits(&mut self, max: usize) -> Option<&'a [u8]> {
        let count = self.0.iter().take(max).take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.0.split_at(count);
        self.0 = rest;
        (count > 0).then_some(digits)
    }

    /// Consumes a number of at most `max` digits. `max` must not exceed 4.
    fn number(&mut self, max: usize) -> Option<i16> {
        Some(self.digits(max)?.iter().fold(0, |value, digit| value * 10 + i16::from(digit - b'0')))
    }

    /// Consumes one of `separators` and a number of one or two digits, or consumes nothing.
    fn field(&mut self, separators: &[u8]) -> Option<i8> {
        let mut ahead = Self(self.0);
        let value = ahead.skip(separators).then(|| ahead.number(2))??;
        *self = ahead;
        i8::try_from(value).ok()
    }

    /// Consumes the digits of a fraction of a second and returns it in nanoseconds.
    fn fraction(&mut self) -> Option<i32> {
        let digits = self.digits(usize::MAX)?;
        Some((0..9).fold(0, |value, at| value * 10 + digits.get(at).map_or(0, |digit| i32::from(digit - b'0'))))
    }

    /// Consumes `Z`, `+hh:mm` or `-hh:mm` and returns the offset in seconds east of UTC.
    fn zone(&mut self) -> Option<i32> {
        if self.skip(b"Zz") {
            return Some(0);
        }
        let sign = if self.0.starts_with(b"-") { -1 } else { 1 };
        let hours = self.field(b"+-")?;
        let minutes = self.field(b":")?;
        Some(sign * (i32::from(hours) * 3600 + i32::from(minutes) * 60))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_known_timestamps() {
        assert_eq!(format_utc(0, 0), "1970-01-01T00:00:00Z");
        assert_eq!(format_utc(951_782_400, 0), "2000-02-29T00:00:00Z");
        assert_eq!(format_utc(1_700_000_000, 5), "2023-11-14T22:13:20.000000005Z");
        assert_eq!(format_utc(-1, 0), "1969-12-31T23:59:59Z");
    }

    #[test]
    fn timestamps_round_trip_and_invalid_ones_are_rejected() {
        for seconds in [0, -1, 951_782_400, 1_700_000_000, 4_102_444_799] {
            assert_eq!(parse_utc(&format_utc(seconds, 0)), Some(seconds));
            assert_eq!(parse_utc(&format_utc(seconds, 7)), Some(seconds));
        }
        assert_eq!(parse_utc("1970-01-01T02:00:00+02:00"), Some(0));
        for bad in
            ["", "1970-01-01", "1970-13-01T00:00:00Z", "1970-01-01T00:00:00", "x-y-zT::Z", "1970-01-01T00:00:00é"]
        {
            assert_eq!(parse_utc(bad), None, "{bad}");
        }
    }

    #[test]
    fn dates_that_do_not_exist_are_rejected() {
        for bad in ["2026-02-31T00:00:00Z", "2100-02-29T00:00:00Z", "2026-04-31T00:00:00Z", "2026-01-01T24:00:00Z"] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
            assert!(parse_utc(bad).is_none(), "{bad}");
        }
        assert_eq!(parse_utc("1970-01-01T00:00:60Z"), Some(60), "a leap second is accepted");
    }

    #[test]
    fn parse_utc_accepts_years_outside_the_timestamp_range() {
        for (text, seconds) in [("0001-01-01T00:00:00Z", -62_135_596_800), ("9999-12-31T23:59:59Z", 253_402_300_799)] {
            assert_eq!((parse_utc(text), format_utc(seconds, 0).as_str()), (Some(seconds), text));
            assert!(parse(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn parses_optional_fraction_and_zone_offset() {
        for (text, nanos) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T01:00:00.5+01:00", 500_000_000),
            ("1969-12-31T23:59:59.999999999Z", -1),
            ("2000-02-29T00:00:00.000000001Z", 951_782_400_000_000_001),
        ] {
            assert_eq!(parse(text.as_bytes()), Ok(Timestamp(nanos)), "{text}");
        }

        for bad in [
            "",
            "1970-01-01",
            "1970-13-01T00:00:00Z",
            "1970-01-01T00:00:00",
            "1970-01-01T00:00:00.Z",
            "x970-01-01T00:00:00Z",
        ] {
            assert!(parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let _ = parse(&bytes);
        }
    }
}
