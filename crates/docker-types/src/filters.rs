//! The conditions of list and prune requests: `--filter` in the CLI, `filters` in the API. Pure.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use regex::bytes::{Regex, RegexBuilder};
use serde::Deserialize;

/// A filter with an unknown key or an invalid value.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct InvalidFilter {
    /// The filter as `KEY=VALUE`, or the part of it that is invalid.
    pub filter: String,
    pub reason: String,
}

type Result<T> = std::result::Result<T, InvalidFilter>;

/// The values of one key in a request. Go clients send a set, and most other clients send a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum Values {
    List(Vec<String>),
    Set(BTreeMap<String, Option<bool>>),
}

/// The maximum number of values that are compiled as patterns. Further values are matched as literal text.
const PATTERNS_MAX: usize = 64;

/// The maximum compiled size of a pattern, in bytes.
const PATTERN_MAX: usize = 256 << 10;

/// A set of `--filter` conditions. Values of the same key are combined with OR, and different keys with AND.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    by_key: BTreeMap<String, Vec<Condition>>,
}

/// A value, and its regular expression once it has been used as a pattern.
type Condition = (String, OnceLock<Option<Regex>>);

impl Filters {
    /// Parses `KEY=VALUE` pairs. Rejects keys that are not in `keys`.
    pub fn parse(pairs: &[String], keys: &[&str]) -> Result<Self> {
        let mut filters = Self::default();
        for pair in pairs {
            let invalid = |reason: String| InvalidFilter { filter: pair.clone(), reason };
            let (key, value) = model::filter::parse_pair(pair).map_err(|error| invalid(error.to_string()))?;
            check_key(&key, keys).map_err(invalid)?;
            filters.add(&key, value);
        }
        Ok(filters)
    }

    /// Parses the `filters` query parameter, which may be empty. Rejects keys that are not in `keys`.
    pub fn from_json(text: &str, keys: &[&str]) -> Result<Self> {
        let mut filters = Self::default();
        if text.is_empty() {
            return Ok(filters);
        }

        let parsed: Option<BTreeMap<String, Option<Values>>> =
            serde_json::from_str(text).map_err(|_| InvalidFilter {
                filter: text.into(),
                reason: r#"invalid filter: expected JSON such as {"label":["a=b"]}"#.into(),
            })?;

        for (key, values) in parsed.unwrap_or_default() {
            check_key(&key, keys).map_err(|reason| InvalidFilter { filter: key.clone(), reason })?;
            match values {
                Some(Values::List(values)) => values.iter().for_each(|value| filters.add(&key, value)),
                Some(Values::Set(values)) => values.keys().for_each(|value| filters.add(&key, value)),
                None => {}
            }
        }
        Ok(filters)
    }

    /// Adds a condition.
    pub fn add(&mut self, key: &str, value: &str) {
        let conditions = self.by_key.entry(key.to_owned()).or_default();
        let regex = if conditions.len() < PATTERNS_MAX { OnceLock::new() } else { OnceLock::from(None) };
        conditions.push((value.to_owned(), regex));
    }

    /// Returns every condition as a key and a value.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.by_key.keys().flat_map(|key| self.values(key).map(|value| (key.as_str(), value)))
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
        let is_match = |(value, regex): &Condition| {
            // If the value is not a valid regular expression, match it as literal text.
            match regex.get_or_init(|| compile(value)) {
                Some(regex) => value == text || regex.is_match(text.as_bytes()),
                None => text.contains(value),
            }
        };
        self.by_key.get(key).is_none_or(|conditions| conditions.iter().any(is_match))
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
            _ => Err(InvalidFilter {
                filter: format!("{key}={value}"),
                reason: format!("invalid filter '{key}={value}': expected true or false"),
            }),
        };
        self.values(key).last().map(read).transpose()
    }

    /// Validates that every value of `key` is in `allowed`.
    pub fn check_values(&self, key: &str, allowed: &[&str]) -> Result<()> {
        match self.values(key).find(|value| !allowed.contains(value)) {
            None => Ok(()),
            Some(value) => Err(InvalidFilter {
                filter: format!("{key}={value}"),
                reason: format!("invalid filter '{key}={value}': expected one of {}", allowed.join(", ")),
            }),
        }
    }
}

/// Compiles a pattern with ASCII classes. Unicode classes are expanded before the size limit applies, which takes
/// kilobytes and milliseconds for each. The flag `u` would enable them, and `x` could hide it. Go has neither flag.
fn compile(pattern: &str) -> Option<Regex> {
    let mut flags = pattern.split("(?").skip(1).flat_map(|rest| rest.chars().take_while(char::is_ascii_alphabetic));
    if flags.any(|flag| matches!(flag, 'u' | 'x')) {
        return None;
    }
    RegexBuilder::new(pattern).unicode(false).size_limit(PATTERN_MAX).dfa_size_limit(PATTERN_MAX).build().ok()
}

fn check_key(key: &str, keys: &[&str]) -> std::result::Result<(), String> {
    if keys.contains(&key) {
        Ok(())
    } else {
        Err(format!("invalid filter '{key}': expected one of {}", keys.join(", ")))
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
        assert!(filters.matches("name", "web-1"));
        assert!(filters.matches("name", "my-db"));
        assert!(!filters.matches("name", "x"));
        assert!(filters.matches("id", "anything"), "an unfiltered key always matches");
        let labels = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert!(filters.matches_labels(&labels(&[("a", ""), ("b", "2")])));
        assert!(!filters.matches_labels(&labels(&[("a", ""), ("b", "3")])));
    }

    #[test]
    fn patterns_cannot_use_unicode_classes() {
        assert!(filters(&[r"name=(?i)^(?:ux|WEB).\w{1,64}$"]).matches("name", "web-1"));
        for pattern in [r"(?i)\p{Any}", r"(?iu)\p{Any}", r"(?x)( ?u:\pL)"] {
            assert!(compile(pattern).is_none(), "{pattern}");
        }
    }

    #[test]
    fn json_filters_may_be_lists_or_sets() {
        for text in [r#"{"label":["a=b"]}"#, r#"{"label":{"a=b":true}}"#] {
            assert_eq!(Filters::from_json(text, &["label"]).unwrap().pairs().collect::<Vec<_>>(), [("label", "a=b")]);
        }
        for text in [r#"{"lable":[]}"#, r#"{"label":"a=b"}"#, r#"{"label":[1]}"#, "label=a", "[]"] {
            assert!(Filters::from_json(text, &["label"]).is_err(), "{text}");
        }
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
