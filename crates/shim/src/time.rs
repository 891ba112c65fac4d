//! Wall-clock time, and the timestamp format of Docker's log files.

use std::time::{SystemTime, UNIX_EPOCH};

use model::Timestamp;

/// Returns the current time in nanoseconds since the epoch.
#[must_use]
pub fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// A calendar date and time in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UtcDateTime {
    pub year: u64,
    pub month: u64,
    pub day: u64,
    pub hour: u64,
    pub minute: u64,
    pub second: u64,
    pub nanos: u64,
}

/// Converts nanoseconds since the epoch to a UTC date and time.
#[must_use]
pub fn to_utc(nanos: u64) -> UtcDateTime {
    let time = Timestamp(i64::try_from(nanos).unwrap_or(i64::MAX)).to_utc();
    UtcDateTime {
        year: time.year().unsigned_abs().into(),
        month: time.month().unsigned_abs().into(),
        day: time.day().unsigned_abs().into(),
        hour: time.hour().unsigned_abs().into(),
        minute: time.minute().unsigned_abs().into(),
        second: time.second().unsigned_abs().into(),
        nanos: time.subsec_nanosecond().unsigned_abs().into(),
    }
}

/// Appends `nanos` since the epoch as an RFC 3339 timestamp in UTC with nine fractional digits.
pub fn write_rfc3339(nanos: u64, out: &mut Vec<u8>) {
    let UtcDateTime { year, month, day, hour, minute, second, nanos } = to_utc(nanos);
    write_digits(year, 4, out);
    for (mark, value) in [(b'-', month), (b'-', day), (b'T', hour), (b':', minute), (b':', second)] {
        out.push(mark);
        write_digits(value, 2, out);
    }
    out.push(b'.');
    write_digits(nanos, 9, out);
    out.push(b'Z');
}

fn write_digits(mut value: u64, width: usize, out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + width, b'0');
    for digit in out.iter_mut().skip(start).rev() {
        *digit = b'0' + u8::try_from(value % 10).unwrap_or(0);
        value /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(nanos: u64) -> String {
        let mut out = Vec::new();
        write_rfc3339(nanos, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn formats_known_timestamps() {
        assert_eq!(text(0), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(text(951_782_400_000_000_001), "2000-02-29T00:00:00.000000001Z");
        assert_eq!(text(1_795_564_799_123_456_789), "2026-11-24T23:59:59.123456789Z");
        assert_eq!(text(4_107_542_400_000_000_000), "2100-03-01T00:00:00.000000000Z");
    }
}
