//! The syntax of `--filter` values, and the filters that all `prune` commands share.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::Timestamp;
use crate::time_spec::{self, TimeSpecError, TimeZone};

/// Why a filter was rejected. The message does not repeat the filter.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FilterError {
    #[error("expected KEY=VALUE")]
    MissingValue,
    #[error("use until, label or label!")]
    UnknownPruneKey,
    #[error(transparent)]
    Time(#[from] TimeSpecError),
}

/// Splits the `KEY=VALUE` filter of a list command. As in Docker, the key is lowercased and both parts are trimmed.
///
/// # Errors
/// Returns [`FilterError::MissingValue`] if there is no `=`.
pub fn parse_pair(text: &str) -> Result<(String, &str), FilterError> {
    let (key, value) = text.split_once('=').ok_or(FilterError::MissingValue)?;
    Ok((key.trim().to_ascii_lowercase(), value.trim()))
}

/// Returns whether `labels` satisfies `condition`, which is `KEY` or `KEY=VALUE`.
pub fn has_label(labels: &BTreeMap<String, String>, condition: &str) -> bool {
    match condition.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
        None => labels.contains_key(condition),
    }
}

/// Rewrites an `until=TIME` filter to Unix seconds, which depend on neither the clock nor the time zone of the node
/// that applies the filter. Other filters are returned unchanged.
///
/// # Errors
/// Returns [`FilterError::Time`] if [`time_spec::parse`] rejects the time.
pub fn resolve_until(text: &str, now: Timestamp, zone: &TimeZone) -> Result<String, FilterError> {
    match text.strip_prefix("until=") {
        Some(time) => Ok(format!("until={}", time_spec::format_unix(time_spec::parse(time, now, zone)?))),
        None => Ok(text.to_owned()),
    }
}

/// A condition that an object must meet to be pruned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PruneFilter {
    /// The object was created before this time.
    Until(Timestamp),
    /// The object has this label, given as `KEY` or `KEY=VALUE`.
    Label(String),
    /// The object does not have this label.
    NotLabel(String),
}

impl PruneFilter {
    /// Parses `label=KEY[=VALUE]`, `label!=KEY[=VALUE]`, or `until=UNIX_SECONDS` as returned by [`resolve_until`].
    ///
    /// # Errors
    /// Fails on any other text.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        match text.split_once('=').ok_or(FilterError::MissingValue)? {
            ("until", time) => Ok(Self::Until(time_spec::parse_unix(time)?)),
            ("label", label) => Ok(Self::Label(label.into())),
            ("label!", label) => Ok(Self::NotLabel(label.into())),
            _ => Err(FilterError::UnknownPruneKey),
        }
    }

    /// Returns whether an object with the given creation time and labels meets the condition. `created` is in seconds
    /// since the Unix epoch. An object created in the same second as `until` does not match.
    pub fn matches(&self, created: i64, labels: &BTreeMap<String, String>) -> bool {
        match self {
            Self::Until(time) => created < time.unix_seconds(),
            Self::Label(label) => has_label(labels, label),
            Self::NotLabel(label) => !has_label(labels, label),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_filters_parse_and_match() {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        for (text, passes) in [
            ("label=a", true),
            ("label=a=1", true),
            ("label=a=2", false),
            ("label!=a", false),
            ("label!=b", true),
            ("until=11", true),
            ("until=10", false),
            ("until=10.5", false),
        ] {
            assert_eq!(PruneFilter::parse(text).unwrap().matches(10, &labels), passes, "{text}");
        }

        for bad in ["label", "until=soon", "until=1h", "dangling=true", ""] {
            assert!(PruneFilter::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn until_resolves_to_unix_seconds() {
        let resolve = |text| resolve_until(text, Timestamp(200_000_000_000_005), &TimeZone::UTC);
        for (text, resolved) in [
            ("until=0", "until=0.000000000"),
            ("until=2d", "until=27200.000000005"),
            ("until=1970-01-02", "until=86400.000000000"),
            ("label=until=1h", "label=until=1h"),
        ] {
            assert_eq!(resolve(text).unwrap(), resolved);
        }
        assert!(resolve("until=soon").is_err());
    }
}
