//! Durations in the syntax of Go's `time.ParseDuration`.

use std::time::Duration;

use thiserror::Error;

/// Why a duration was rejected. Each variant holds the input.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DurationError {
    /// A number is malformed, or the total overflows 64-bit nanoseconds.
    #[error("invalid duration {0:?}")]
    Invalid(String),
    #[error("missing unit in duration {0:?}")]
    MissingUnit(String),
    #[error("unknown unit {unit:?} in duration {text:?}")]
    UnknownUnit { unit: String, text: String },
    #[error("duration {0:?} must not be negative")]
    Negative(String),
}

/// The units that a duration may use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Units {
    Go,
    WithDays,
}

/// Parses a Go duration such as `1h30m`, `1.5s` or `500ms`. Only `0` needs no unit.
///
/// # Errors
/// Fails if the duration is malformed, negative, or overflows 64-bit nanoseconds.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    parse_non_negative(text, Units::Go)
}

/// Parses a duration like [`parse`], and also accepts Compose's units `d` (24 hours) and `w` (7 days).
///
/// # Errors
/// Fails if the duration is malformed, negative, or overflows 64-bit nanoseconds.
pub fn parse_with_days(text: &str) -> Result<Duration, DurationError> {
    parse_non_negative(text, Units::WithDays)
}

/// Parses a duration like [`parse_with_days`], but into nanoseconds, which may be negative.
///
/// # Errors
/// Fails if the duration is malformed or overflows.
pub fn parse_signed_with_days(text: &str) -> Result<i64, DurationError> {
    parse_nanos(text, Units::WithDays)
}

fn parse_non_negative(text: &str, units: Units) -> Result<Duration, DurationError> {
    match u64::try_from(parse_nanos(text, units)?) {
        Ok(nanos) => Ok(Duration::from_nanos(nanos)),
        Err(_) => Err(DurationError::Negative(text.into())),
    }
}

fn parse_nanos(text: &str, units: Units) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.into());
    let (negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }

    let mut total = 0f64;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let number: f64 = number.parse().map_err(|_| invalid())?;
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(letters);
        let nanos = match unit {
            "ns" => 1f64,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            "d" if units == Units::WithDays => 86_400e9,
            "w" if units == Units::WithDays => 604_800e9,
            "" => return Err(DurationError::MissingUnit(text.into())),
            _ => return Err(DurationError::UnknownUnit { unit: unit.into(), text: text.into() }),
        };

        total += number * nanos;
        rest = tail;
    }

    if total >= i64::MAX as f64 {
        return Err(invalid());
    }

    let nanos = total.round() as i64;
    Ok(if negative { -nanos } else { nanos })
}

/// Formats a duration like [`format()`]. One that overflows 64-bit nanoseconds becomes the longest that does not.
pub fn format_duration(duration: Duration) -> String {
    format(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// Formats nanoseconds like Go's `time.Duration`: `1m30s`, `1.5s`, `0s`.
pub fn format(nanos: i64) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let fraction = |value: u64, unit: u64| {
        let text = format!("{}.{:0>width$}", value / unit, value % unit, width = unit.ilog10() as usize);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };

    match nanos {
        0 => "0s".into(),
        1..1_000 => format!("{sign}{nanos}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", fraction(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", fraction(nanos, 1_000_000)),
        _ => {
            let minutes = nanos / 60_000_000_000;
            let rest = nanos % 60_000_000_000;
            let seconds = fraction(rest, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{sign}{seconds}s"),
                (0, minutes) => format!("{sign}{minutes}m{seconds}s"),
                (hours, minutes) => format!("{sign}{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_durations() {
        for (given, expected) in [
            ("90s", "1m30s"),
            ("1h", "1h0m0s"),
            ("1.5s", "1.5s"),
            ("500ms", "500ms"),
            ("0", "0s"),
            ("1d", "24h0m0s"),
            ("15us", "15µs"),
            ("1m30.5s", "1m30.5s"),
            ("-2s", "-2s"),
        ] {
            assert_eq!(format(parse_signed_with_days(given).unwrap()), expected, "{given}");
        }

        for bad in ["", "10", "1x", "s", "9999999999w", "é"] {
            assert!(parse_signed_with_days(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_go_durations() {
        for (text, millis) in [("5s", 5000), ("1h30m", 5_400_000), ("500ms", 500), ("1.5s", 1500), ("0", 0)] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for bad in ["", "5", "s", "5x", "-5s", "5 s", "1e9h", "1m0"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn days_and_weeks_are_opt_in() {
        assert_eq!(parse_with_days("1w1d"), Ok(Duration::from_secs(8 * 86_400)));
        assert_eq!(parse("1d"), Err(DurationError::UnknownUnit { unit: "d".into(), text: "1d".into() }));
        assert_eq!(parse_with_days("-1d"), Err(DurationError::Negative("-1d".into())));
    }
}
