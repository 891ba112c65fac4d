//! Reads the wall clock, and parses and formats times. Times are displayed in UTC.

use model::Timestamp;
use model::time_spec::{self, TimeZone};

use crate::error::Error;

pub use client::clock::now;

/// Formats a time as in Docker's listings: `2026-11-24 12:38:20 +0000 UTC`.
pub fn docker_time(at: Timestamp) -> String {
    let text = at.to_rfc3339();
    let seconds = text.split('.').next().unwrap_or(&text);
    format!("{} +0000 UTC", seconds.replacen('T', " ", 1))
}

/// Parses the value of a flag such as `--since` to Unix nanoseconds. It is RFC 3339, a date, Unix seconds, or a
/// duration before `now` (such as `10m`). A time without a zone is in the local time zone.
///
/// # Errors
/// Returns [`Error::Flag`] if the time is invalid.
pub fn parse_flag(flag: &'static str, text: Option<&str>, now: Timestamp) -> Result<Option<i64>, Error> {
    let Some(text) = text else { return Ok(None) };
    match time_spec::parse(text, now, &TimeZone::system()) {
        Ok(at) => Ok(Some(at.0)),
        Err(error) => Err(Error::Flag { flag, value: text.into(), reason: error.to_string() }),
    }
}

/// Rewrites each `until=TIME` filter of a prune command to Unix seconds. This makes a relative time mean the same
/// instant for every kind of object and on every node.
///
/// # Errors
/// Returns [`Error::Flag`] if a time is invalid.
pub fn resolve_until(filters: &[String]) -> Result<Vec<String>, Error> {
    let now = now();
    let zone = TimeZone::system();
    let resolve = |filter: &String| {
        model::filter::resolve_until(filter, now, &zone).map_err(|error| Error::Flag {
            flag: "--filter",
            value: filter.clone(),
            reason: error.to_string(),
        })
    };
    filters.iter().map(resolve).collect()
}
