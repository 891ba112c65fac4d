//! Selects unused images for `image prune`.

use std::collections::BTreeMap;

use super::{Catalog, ImageRecord, ImageUsers, Removal, familiar};
use crate::digest::Digest;
use crate::error::{Error, Result};
use crate::reference::CLUSTER_DOMAIN;

/// A `--filter` of `image prune`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Matches images created before this time, in seconds since the Unix epoch.
    Until(i64),
    /// Matches images that have this label and, if given, this value.
    Label(String, Option<String>),
    /// Matches images that do not have this label (with this value, if given).
    NotLabel(String, Option<String>),
}

/// The options of `image prune`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PruneOptions {
    /// Whether to also remove tagged images that no container uses.
    pub all: bool,
    /// An image is removed only if it matches all filters.
    pub filters: Vec<Filter>,
}

impl Filter {
    /// Parses `label=KEY[=VALUE]`, `label!=KEY[=VALUE]` or `until=TIME`. The `until` callback converts `TIME` to a
    /// timestamp.
    ///
    /// # Errors
    /// Returns [`Error::InvalidFilter`].
    pub fn parse(text: &str, until: impl Fn(&str) -> Option<i64>) -> Result<Filter> {
        let invalid = |reason| Error::InvalidFilter { text: text.to_owned(), reason };
        let (key, value) = text.split_once('=').ok_or_else(|| invalid("expected KEY=VALUE"))?;
        let label = || match value.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (value.to_owned(), None),
        };
        match key {
            "until" => until(value).map(Filter::Until).ok_or_else(|| {
                invalid("expected a duration such as 24h, a time such as 2006-01-02T15:04:05Z, or a Unix timestamp")
            }),
            "label" => Ok(Filter::Label(label().0, label().1)),
            "label!" => Ok(Filter::NotLabel(label().0, label().1)),
            _ => Err(invalid("image prune supports only the filters until, label and label!")),
        }
    }

    /// Returns whether an image with this creation time and these labels matches the filter.
    pub fn matches(&self, created: i64, labels: &BTreeMap<String, String>) -> bool {
        let has = |key: &String, value: &Option<String>| {
            labels.get(key).is_some_and(|found| value.as_ref().is_none_or(|value| found == value))
        };
        match self {
            Filter::Until(time) => created < *time,
            Filter::Label(key, value) => has(key, value),
            Filter::NotLabel(key, value) => !has(key, value),
        }
    }
}

impl Catalog {
    /// Removes untagged images and, with `all`, tagged images too. Keeps images that a container uses, that have a
    /// `registry.orca` tag (other nodes depend on them), or that `filter` rejects.
    pub fn prune(&mut self, users: &ImageUsers, all: bool, filter: impl Fn(&Digest) -> bool) -> Vec<Removal> {
        let published = format!("{CLUSTER_DOMAIN}/");
        let is_candidate = |record: &ImageRecord| match all {
            true => !record.tags.iter().any(|tag| tag.starts_with(&published)),
            false => record.tags.is_empty(),
        };
        let is_prunable =
            |id: &Digest, record: &ImageRecord| !users.contains_key(id) && is_candidate(record) && filter(id);
        let ids: Vec<Digest> =
            self.images.iter().filter(|(id, record)| is_prunable(id, record)).map(|(id, _)| *id).collect();
        let mut removals = Vec::new();
        for id in ids {
            let Some(record) = self.images.remove(&id) else { continue };
            let names = record.tags.iter().chain(&record.digests);
            removals.extend(names.map(|name| Removal::Untagged(familiar(name))));
            removals.push(Removal::Deleted(id));
        }
        removals
    }
}
