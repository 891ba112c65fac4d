//! Computes the delay before a retry. Pure.

use std::time::Duration;

/// Maximum number of consecutive attempts without progress.
pub const MAX_ATTEMPTS: u32 = 6;
/// The same for a registry's blobs. The delays add up to more than the 50 seconds that dockerd waits for a layer.
pub const MAX_BLOB_ATTEMPTS: u32 = 14;
/// The longest `Retry-After` that is honored. If a registry requests a longer delay, the error is reported to the user
/// instead.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
const INITIAL_DELAY: Duration = Duration::from_millis(250);
const MAX_DELAY: Duration = Duration::from_secs(8);
const MAX_JITTER: Duration = Duration::from_secs(2);

/// Returns the delay after failure number `failures` (counted from 1) of at most `attempts`, or `None` to give up.
///
/// The delay doubles with each failure. A `jitter` below 1 shortens it by up to half, so that clients do not retry in
/// lockstep. The delay is never shorter than the registry's `retry_after`.
pub fn delay(failures: u32, attempts: u32, retry_after: Option<Duration>, jitter: f64) -> Option<Duration> {
    if failures >= attempts || retry_after.is_some_and(|requested| requested > RETRY_AFTER_MAX) {
        return None;
    }
    let doubled = model::backoff::exponential(INITIAL_DELAY, MAX_DELAY, failures.saturating_sub(1));
    let jittered = doubled - (doubled / 2).min(MAX_JITTER).mul_f64(1.0 - jitter.clamp(0.0, 1.0));
    Some(retry_after.map_or(jittered, |requested| requested.max(jittered)))
}

/// Parses a `Retry-After` header, which holds seconds or a date (RFC 9110, section 10.2.3). `now` is in seconds since
/// the Unix epoch.
pub fn retry_after(value: &str, now: i64) -> Option<Duration> {
    let value = value.trim();
    if let Ok(seconds) = value.parse::<u32>() {
        return Some(Duration::from_secs(seconds.into()));
    }
    let date = http_date(value)?;
    Some(Duration::from_secs(u64::try_from(date.saturating_sub(now)).unwrap_or(0)))
}

/// Parses Docker Hub's `RateLimit-Remaining: 0;w=21600`. Returns the window of a quota that is used up, if it is too
/// long to wait for.
pub fn exhausted_quota(value: &str) -> Option<Duration> {
    let seconds = value.trim().strip_prefix("0;w=")?.parse().ok()?;
    Some(Duration::from_secs(seconds)).filter(|window| *window > RETRY_AFTER_MAX)
}

/// Parses a date such as `Sun, 06 Nov 1994 08:49:37 GMT` into seconds since the Unix epoch.
fn http_date(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let (_, text) = text.split_once(", ")?;
    let [day, month, year, time, "GMT"] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    model::rfc3339::parse_utc(&format!("{year}-{month:02}-{day}T{time}Z"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn delay_doubles_until_attempts_are_exhausted() {
        let waits: Vec<Option<Duration>> =
            (1..=MAX_ATTEMPTS).map(|failures| delay(failures, MAX_ATTEMPTS, None, 1.0)).collect();
        let millis = |millis| Some(Duration::from_millis(millis));
        assert_eq!(waits, [millis(250), millis(500), millis(1000), millis(2000), millis(4000), None]);
        assert_eq!(delay(1, MAX_ATTEMPTS, Some(Duration::from_secs(3)), 0.0), Some(Duration::from_secs(3)));
        assert_eq!(delay(1, MAX_ATTEMPTS, Some(Duration::from_secs(61)), 0.0), None);
    }

    #[test]
    fn blobs_outlast_the_outage_that_dockerd_outlasts() {
        let waits = (1..=MAX_BLOB_ATTEMPTS).filter_map(|failures| delay(failures, MAX_BLOB_ATTEMPTS, None, 0.0));
        assert!(waits.sum::<Duration>() > Duration::from_secs(5 + 10 + 15 + 20));
    }

    #[test]
    fn only_a_long_exhausted_quota_ends_the_retries() {
        assert_eq!(exhausted_quota("0;w=21600"), Some(Duration::from_secs(21600)));
        for other in ["10;w=21600", "0;w=1", "0", ""] {
            assert_eq!(exhausted_quota(other), None, "{other}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(retry_after(" 7", 0), Some(Duration::from_secs(7)));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:49:37 GMT", 784_111_770), Some(Duration::from_secs(7)));
        assert_eq!(retry_after("Sun, 06 Nov 1994 08:49:37 GMT", 784_111_999), Some(Duration::ZERO));
        for bad in ["", "-1", "soon", "Sun, 06 Nox 1994 08:49:37 GMT", "99999999999"] {
            assert_eq!(retry_after(bad, 0), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn delay_is_bounded(failures in 1u32..100, requested in proptest::option::of(0u64..100), jitter in 0f64..1.0) {
            let wait = delay(failures, MAX_ATTEMPTS, requested.map(Duration::from_secs), jitter);
            prop_assert!(wait.is_none_or(|wait| wait >= INITIAL_DELAY / 2 && wait <= RETRY_AFTER_MAX));
            prop_assert_eq!(wait.is_none(), failures >= MAX_ATTEMPTS || requested.is_some_and(|requested| requested > 60));
        }
    }
}
