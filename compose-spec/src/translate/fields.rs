//! Tracks which keys of a mapping are read, so that no key is silently ignored.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use super::diagnostics::Diagnostics;
use crate::error::Error;
use crate::node::{Map, Node};
use crate::suggest::{closest, did_you_mean};

/// A mapping and the set of its keys that have been read.
pub struct Fields<'a> {
    node: &'a Node,
    path: String,
    taken: RefCell<HashSet<&'static str>>,
}

impl<'a> Fields<'a> {
    pub fn new(node: &'a Node, path: impl Into<String>) -> Self {
        Self { node, path: path.into(), taken: RefCell::default() }
    }

    /// Returns the full key path of `key`, for error messages.
    pub fn path(&self, key: &str) -> String {
        format!("{}.{key}", self.path)
    }

    /// Marks `key` as read and returns its value, or `None` if it is absent or null.
    pub fn take(&self, key: &'static str) -> Option<&'a Node> {
        self.taken.borrow_mut().insert(key);
        self.node.get(key).filter(|node| !node.is_null())
    }

    /// Marks `key` as read and returns a reader for the mapping under it.
    pub fn nested(&self, key: &'static str) -> Option<Fields<'a>> {
        self.take(key).map(|node| Fields::new(node, self.path(key)))
    }

    /// Like [`nested`](Self::nested), for an Orca extension key, whose type the loader does not check.
    pub fn mapping(&self, key: &'static str, example: &str, diagnostics: &mut Diagnostics) -> Option<Fields<'a>> {
        if self.take(key)?.as_map().is_none() {
            self.invalid(key, format!("expected a mapping, such as {example}"), diagnostics);
            return None;
        }
        self.nested(key)
    }

    /// Returns whether `key` is present, even with a null value.
    pub fn has_key(&self, key: &str) -> bool {
        self.entry(key).is_some()
    }

    pub fn text(&self, key: &'static str) -> Option<String> {
        self.take(key).and_then(Node::as_str).map(str::to_owned)
    }

    pub fn flag(&self, key: &'static str) -> bool {
        self.take(key).and_then(Node::as_bool).unwrap_or(false)
    }

    /// Reads an Orca extension key that has two valid values, `default` and `alternative`. Returns whether it is set to
    /// `alternative`.
    pub fn is_alternative(
        &self,
        key: &'static str,
        default: &str,
        alternative: &str,
        diagnostics: &mut Diagnostics,
    ) -> bool {
        let Some(node) = self.take(key) else { return false };
        let value = node.as_str().unwrap_or_default();
        if value != default && value != alternative {
            self.invalid(key, format!("expected {default} or {alternative}"), diagnostics);
        }
        value == alternative
    }

    /// Reads a single value of an Orca extension key. The loader does not convert these, so an interpolated number or
    /// boolean is still a string.
    pub fn scalar<T: std::str::FromStr>(
        &self,
        key: &'static str,
        expected: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<T> {
        let value = self.take(key)?.scalar_text().and_then(|text| text.parse::<T>().ok());
        if value.is_none() {
            self.invalid(key, format!("expected {expected}"), diagnostics);
        }
        value
    }

    /// Reads a boolean of an Orca extension key, which is false by default.
    pub fn is_enabled(&self, key: &'static str, diagnostics: &mut Diagnostics) -> bool {
        self.scalar(key, "true or false", diagnostics).unwrap_or(false)
    }

    pub fn integer(&self, key: &'static str) -> Option<i64> {
        self.take(key).and_then(Node::as_int)
    }

    /// Reads a size in bytes. Returns `None` for negative sizes.
    pub fn bytes(&self, key: &'static str) -> Option<u64> {
        self.text(key).and_then(|text| text.parse().ok())
    }

    pub fn list(&self, key: &'static str) -> &'a [Node] {
        self.take(key).and_then(Node::as_list).unwrap_or_default()
    }

    pub fn texts(&self, key: &'static str) -> Vec<String> {
        self.list(key).iter().filter_map(Node::as_str).map(str::to_owned).collect()
    }

    /// Reads a mapping of strings and skips null values.
    pub fn strings(&self, key: &'static str) -> BTreeMap<String, String> {
        let map = self.take(key).and_then(Node::as_map);
        map.into_iter()
            .flat_map(Map::iter)
            .filter_map(|(key, node)| Some((key.clone(), node.as_str()?.to_owned())))
            .collect()
    }

    /// Returns the keys whose value is null in the mapping under `key`.
    pub fn null_keys(&self, key: &'static str) -> Vec<String> {
        let map = self.take(key).and_then(Node::as_map);
        map.into_iter().flat_map(Map::iter).filter(|(_, node)| node.is_null()).map(|(key, _)| key.clone()).collect()
    }

    /// Reads a non-negative duration.
    pub fn duration(&self, key: &'static str, diagnostics: &mut Diagnostics) -> Option<Duration> {
        let node = self.take(key)?;
        match model::duration::parse_with_days(node.as_str().unwrap_or_default()) {
            Ok(duration) => Some(duration),
            Err(error) => {
                diagnostics.push(Error::invalid(node.span, self.path(key), error.to_string()));
                None
            }
        }
    }

    /// Returns the entry `key`, or the option `NAME` if `key` has the form `MAPPING.NAME`.
    fn entry(&self, key: &str) -> Option<&'a Node> {
        self.node.get(key).or_else(|| key.split_once('.').and_then(|(map, name)| self.node.get(map)?.get(name)))
    }

    /// Reports `key`, or its value, as unsupported.
    pub fn unsupported(&self, key: &str, hint: Option<&'static str>, diagnostics: &mut Diagnostics) {
        let at = self.entry(key).unwrap_or(self.node).key_span;
        diagnostics.push(Error::Unsupported { at: at.into(), path: self.path(key), hint });
    }

    /// Warns that `key` has no effect.
    pub fn no_effect(&self, key: &str, reason: impl Into<String>, diagnostics: &mut Diagnostics) {
        let at = self.entry(key).unwrap_or(self.node).key_span;
        diagnostics.no_effect(at, self.path(key), reason);
    }

    /// Marks `keys` as read, and warns about each one that is set.
    pub fn ignore(&self, keys: &[&'static str], reason: &str, diagnostics: &mut Diagnostics) {
        for &key in keys {
            if self.take(key).is_some_and(|node| node.as_map().is_none_or(|map| !map.is_empty())) {
                self.no_effect(key, reason, diagnostics);
            }
        }
    }

    /// Reports the value of `key` as invalid.
    pub fn invalid(&self, key: &str, reason: impl Into<String>, diagnostics: &mut Diagnostics) {
        let at = self.entry(key).map_or(self.node.key_span, |node| node.span);
        diagnostics.push(Error::invalid(at, self.path(key), reason));
    }

    /// Returns the keys that are set and were not read. Skips third-party extensions.
    pub fn unread(&self) -> Vec<&'a str> {
        let taken = self.taken.borrow();
        let set = self.node.as_map().into_iter().flat_map(Map::iter).filter(|(_, node)| !node.is_null());
        let keys = set.map(|(key, _)| key.as_str()).filter(|key| !taken.contains(*key));
        keys.filter(|key| !key.starts_with("x-") || key.starts_with("x-orca-")).collect()
    }

    /// Passes each of `keys` that has a value to `set`.
    pub fn read_each(
        &self,
        keys: &[&'static str],
        mut set: impl FnMut(&str, &str) -> Result<(), String>,
        diagnostics: &mut Diagnostics,
    ) {
        for &key in keys {
            let Some(node) = self.take(key) else { continue };
            let value = node.scalar_text().ok_or_else(|| format!("expected a single value, not {}", node.kind()));
            if let Err(reason) = value.and_then(|value| set(key, &value)) {
                self.invalid(key, reason, diagnostics);
            }
        }
    }

    /// Rejects the keys that are neither read nor `known`, with a suggestion.
    pub fn reject_unknown(&self, known: &[&str], diagnostics: &mut Diagnostics) {
        for key in self.unread().into_iter().filter(|key| !known.contains(key)) {
            let hint = match closest(key, known.iter().copied()) {
                None => format!(": expected one of {}", known.join(", ")),
                likely => did_you_mean(likely),
            };
            self.invalid(key, format!("unknown setting{hint}"), diagnostics);
        }
    }

    /// Rejects every key that was not read. An unknown `x-orca-` key is probably a typo, and ignoring a misspelled
    /// `x-orca-singleton` would risk data.
    pub fn finish(self, diagnostics: &mut Diagnostics) {
        for key in self.unread() {
            let hint = key.starts_with("x-orca-").then_some("check the key's spelling, and the section that it is in");
            self.unsupported(key, hint, diagnostics);
        }
    }
}

/// Returns the text of a scalar that is not null.
pub fn single_value(node: &Node, path: &str) -> Result<String, Error> {
    let text = node.scalar_text().filter(|_| !node.is_null());
    text.ok_or_else(|| Error::invalid(node.key_span, path, "expected a single value"))
}
