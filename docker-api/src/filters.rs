//! The `--filter` conditions of list commands. Pure.

use std::collections::BTreeMap;

use regex::Regex;

use super::ValueError;
use crate::error::{Error, Result};

/// The maximum compiled size of a pattern, in bytes.
const PATTERN_MAX: usize = 1 << 20;

/// A set of `--filter` conditions. Values of the same key are combined with OR, and different keys with AND.
#[derive(Debug, Default)]
pub struct Filters {
    by_key: BTreeMap<String, Vec<(String, Regex)>>,
}

impl Filters {
    /// Parses `KEY=VALUE` pairs. Rejects keys that are not in `keys`.
    pub fn parse(pairs: &[String], keys: &[&str]) -> Result<Self> {
        let mut filters = Self::default();
        for pair in pairs {
            let invalid = |reason: String| Error::Flag { flag: "--filter", value: pair.clone(), reason };
            let (key, value) = model::filter::parse_pair(pair).map_err(|error| invalid(error.to_string()))?;
            if !keys.contains(&key.as_str()) {
                return Err(invalid(format!("invalid filter '{key}': expected one of {}", keys.join(", "))));
            }
            filters.add(&key, value).map_err(|error| invalid(error.to_string()))?;
        }
        Ok(filters)
    }

    /// Adds a condition.
    pub fn add(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let pattern = |text: &str| regex::RegexBuilder::new(text).size_limit(PATTERN_MAX).build();
        // If the value is not a valid regular expression, match it as literal text.
        let regex = pattern(value).or_else(|_| pattern(&regex::escape(value))).map_err(|error| error.to_string())?;
        self.by_key.entry(key.to_owned()).or_default().push((value.to_owned(), regex));
        Ok(())
    }

    /// Returns whether there are no conditions.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns whether there is a condition for `key`.
    pub fn has(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns the values given for `key`.
    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.by_key.get(key).into_iter().flatten().map(|(value, _)| value.as_str())
    }

    /// Returns whether any value of `key` satisfies `predicate`, or `true` if the key was not given.
    pub fn any(&self, key: &str, mut predicate: impl FnMut(&str) -> bool) -> bool {
        !self.has(key) || self.values(key).any(&mut predicate)
    }

    /// Returns whether `text` equals or matches any pattern given for `key`, or `true` if the key was not given.
    pub fn matches(&self, key: &str, text: &str) -> bool {
        let patterns = self.by_key.get(key).into_iter().flatten();
        !self.has(key) || patterns.into_iter().any(|(value, regex)| value == text || regex.is_match(text))
    }

    /// Returns whether `labels` satisfies every `label=KEY` and `label=KEY=VALUE` condition.
    pub fn matches_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        self.values("label").all(|condition| model::filter::has_label(labels, condition))
    }

    /// Parses the last value of `key` as a boolean. Returns `None` if the key was not given.
    pub fn bool_value(&self, key: &'static str) -> Result<Option<bool>> {
        let read = |value: &str| match value {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            _ => Err(Error::Flag {
                flag: "--filter",
                value: format!("{key}={value}"),
                reason: "expected true or false".into(),
            }),
        };
        self.values(key).last().map(read).transpose()
    }

    /// Validates that every value of `key` is in `allowed`.
    pub fn check_values(&self, key: &str, allowed: &[&str]) -> Result<()> {
        match self.values(key).find(|value| !allowed.contains(value)) {
            None => Ok(()),
            Some(value) => Err(Error::Flag {
                flag: "--filter",
                value: format!("{key}={value}"),
                reason: format!("invalid filter '{key}={value}': expected one of {}", allowed.join(", ")),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(pairs: &[&str]) -> Filters {
        let pairs: Vec<String> = pairs.iter().map(|pair| (*pair).to_owned()).collect();
        Filters::parse(&pairs, &["name", "label", "dangling"]).unwrap()
    }

    #[test]
    fn any_name_matches_but_all_labels_must_match() {
        let filters = filters(&["name=^web", "name=db$", "label=a", "label=b=2"]);
        assert!(filters.matches("name", "web-1") && filters.matches("name", "my-db") && !filters.matches("name", "x"));
        assert!(filters.matches("id", "anything"), "an unfiltered key always matches");
        let labels = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert!(filters.matches_labels(&labels(&[("a", ""), ("b", "2")])));
        assert!(!filters.matches_labels(&labels(&[("a", ""), ("b", "3")])));
    }

    #[test]
    fn invalid_filters_are_rejected() {
        for bad in ["name", "colour=red"] {
            assert!(Filters::parse(&[bad.to_owned()], &["name"]).is_err(), "{bad}");
        }
        assert!(filters(&["dangling=perhaps"]).bool_value("dangling").is_err());
        assert_eq!(filters(&["dangling=1"]).bool_value("dangling").unwrap(), Some(true));
        assert!(filters(&["name=["]).matches("name", "a[b"), "an invalid regex is matched literally");
    }
}
