//! Presents specs as flat lists of settings, and compares them. Pure.
//!
//! Values that often contain credentials, such as those of environment variables, are left out unless the caller asks
//! to reveal them, so they do not reach the browser before the user wants to see them.

mod flatten;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use flatten::{Entry, Settings};
use model::{Release, ServiceSpec};
use serde::Serialize;

/// The text that stands in for a hidden value.
const MASK: &str = "••••••••";

/// A setting that a spec does not leave at its default.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Setting {
    /// A dotted path that follows the Compose file where possible, such as `deploy.resources.limits.memory`.
    pub key: String,
    pub value: String,
    /// Whether `value` is only a mask.
    pub hidden: bool,
}

/// A setting that differs between two specs. A value is `None` where the setting has its default.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Change {
    pub key: String,
    pub before: Option<String>,
    pub after: Option<String>,
    /// Whether the values are only masks.
    pub hidden: bool,
}

/// What happened to an object between two releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "DiffAction"))]
#[serde(rename_all = "camelCase")]
pub enum Action {
    Added,
    Changed,
    Removed,
}

/// The changes to one object between two releases.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ObjectDiff {
    /// `service` or `network`.
    #[cfg_attr(test, ts(type = "'service' | 'network'"))]
    pub kind: &'static str,
    pub name: String,
    pub action: Action,
    pub changes: Vec<Change>,
}

/// Lists the settings of a service, sorted by key.
pub fn settings(spec: &ServiceSpec, reveal: bool) -> Vec<Setting> {
    let setting = |(key, entry): (String, Entry)| {
        let hidden = entry.is_sensitive && !reveal;
        Setting { key, value: if hidden { MASK.to_owned() } else { entry.value }, hidden }
    };
    flatten::service(spec).0.into_iter().map(setting).collect()
}

/// Lists the settings that differ between two specs, sorted by key. `None` stands for a service that does not exist.
pub fn diff(before: Option<&ServiceSpec>, after: Option<&ServiceSpec>, reveal: bool) -> Vec<Change> {
    let [before, after] = [before, after].map(|spec| spec.map(flatten::service).unwrap_or_default());
    compare(&before, &after, reveal)
}

/// Lists the services and then the networks that differ between two releases.
pub fn diff_releases(before: &Release, after: &Release, reveal: bool) -> Vec<ObjectDiff> {
    let services = |it: &Release| it.services.iter().map(|spec| (spec.name.clone(), flatten::service(spec))).collect();
    let networks = |it: &Release| it.networks.iter().map(|spec| (spec.name.clone(), flatten::network(spec))).collect();
    let mut objects = compare_objects("service", [before, after].map(services), reveal);
    objects.extend(compare_objects("network", [before, after].map(networks), reveal));
    objects
}

fn compare_objects(
    kind: &'static str,
    [before, after]: [BTreeMap<String, Settings>; 2],
    reveal: bool,
) -> Vec<ObjectDiff> {
    let none = Settings::default();
    let object = |name: &String| {
        let before = before.get(name);
        let after = after.get(name);
        let changes = compare(before.unwrap_or(&none), after.unwrap_or(&none), reveal);
        let action = match (before, after) {
            (None, _) => Action::Added,
            (_, None) => Action::Removed,
            _ if changes.is_empty() => return None,
            _ => Action::Changed,
        };
        Some(ObjectDiff { kind, name: name.clone(), action, changes })
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(object).collect()
}

fn compare(Settings(before): &Settings, Settings(after): &Settings, reveal: bool) -> Vec<Change> {
    let change = |key: &String| {
        let before = before.get(key);
        let after = after.get(key);
        let hidden = !reveal && before.into_iter().chain(after).any(|entry| entry.is_sensitive);
        let text = |entry: &Entry| if hidden { MASK.to_owned() } else { entry.value.clone() };
        (before != after).then(|| Change { key: key.clone(), before: before.map(text), after: after.map(text), hidden })
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(change).collect()
}
