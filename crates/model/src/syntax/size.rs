//! Byte sizes in the syntax of `RAMInBytes` in Docker's go-units.

use thiserror::Error;

/// The error returned for a size that is malformed, negative, or too large for an `i64`. It contains the input.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("invalid size: '{0}'")]
pub struct SizeError(String);

/// Parses a size such as `64m`, `1gb`, `512`, `1.5GiB` or `1e3` into bytes. All units are powers of 1,024, and a
/// fraction of a byte is dropped.
///
/// # Errors
/// Fails if the size is malformed, negative, or too large for an `i64`.
pub fn parse(text: &str) -> Result<u64, SizeError> {
    u64::try_from(parse_signed(text)?).map_err(|_| SizeError(text.into()))
}

/// Parses a size like [`parse`], and also accepts a negative integer without a unit. Docker uses -1 for "unlimited".
///
/// # Errors
/// Fails if the size is malformed or too large.
pub fn parse_signed(text: &str) -> Result<i64, SizeError> {
    let invalid = || SizeError(text.into());
    if let Ok(bytes) = text.parse::<i64>() {
        return Ok(bytes);
    }

    let last = text.rfind(|c: char| c.is_ascii_digit() || matches!(c, '.' | ' ')).ok_or_else(invalid)?;
    let (number, unit) = text.split_at(last + 1);
    let number = number.strip_suffix(' ').unwrap_or(number);
    let plain = number.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let number: f64 = number.parse().ok().filter(|number: &f64| plain && *number >= 0.0).ok_or_else(invalid)?;
    let power = match unit.to_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 1,
        "m" | "mb" | "mib" => 2,
        "g" | "gb" | "gib" => 3,
        "t" | "tb" | "tib" => 4,
        "p" | "pb" | "pib" => 5,
        _ => return Err(invalid()),
    };

    let bytes = number * 1024f64.powi(power);
    if bytes >= i64::MAX as f64 {
        return Err(invalid());
    }
    Ok(bytes as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_byte_sizes() {
        for (given, expected) in [
            ("64m", 64 << 20),
            ("1gb", 1 << 30),
            ("1.5GiB", 3 << 29),
            ("12", 12),
            ("-1", -1),
            ("2 kb", 2048),
            ("5b", 5),
            ("1e3", 1000),
        ] {
            assert_eq!(parse_signed(given), Ok(expected), "{given}");
        }

        for bad in ["", "m", "1x", "-5m", "99999999p", "é", "1bb", "inf", "NaN"] {
            assert!(parse_signed(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unsigned_sizes_reject_negative_numbers() {
        assert_eq!(parse("1.5g"), Ok(3 << 29));
        assert!(parse("-1").is_err());
    }
}
