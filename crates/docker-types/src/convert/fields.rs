//! Conversions of fields that are common to several Docker objects.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{HealthTest, Healthcheck, Timestamp};

use crate::types::{DiscreteResourceSpec, GenericResource, HealthConfig, Meta, ObjectVersion, Ulimit};

/// The storage driver that Orca reports.
pub const STORAGE_DRIVER: &str = "overlay2";

/// The name of the built-in OCI runtime.
pub const DEFAULT_RUNTIME: &str = "orca";

/// Returns `None` for an empty or zero value. Docker writes most empty lists and maps as `null`.
pub fn non_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

pub fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

/// Formats each entry as `KEY=VALUE`.
pub fn key_values(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Formats Unix nanoseconds as RFC 3339. Zero, which means "never", becomes Go's zero time.
pub fn optional_time(at: i64) -> String {
    if at == 0 { "0001-01-01T00:00:00Z".into() } else { Timestamp(at).to_rfc3339() }
}

/// Converts a duration to nanoseconds, saturating on overflow.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub fn meta(meta: &model::Meta) -> Meta {
    Meta {
        version: ObjectVersion { index: meta.version },
        created_at: meta.created_at.to_rfc3339(),
        updated_at: meta.updated_at.to_rfc3339(),
    }
}

/// Converts the counts of generic resources.
pub fn generic_resources(counts: &BTreeMap<String, u64>) -> Vec<GenericResource> {
    let specs = counts.iter().map(|(kind, count)| DiscreteResourceSpec { kind: kind.clone(), value: *count });
    specs.map(|spec| GenericResource { discrete_resource_spec: Some(spec), named_resource_spec: None }).collect()
}

/// Converts ulimits to a list that is sorted by name.
pub fn ulimits(limits: &BTreeMap<String, model::Ulimit>) -> Vec<Ulimit> {
    limits.iter().map(|(name, limit)| Ulimit { name: name.clone(), hard: limit.hard, soft: limit.soft }).collect()
}

pub fn health_config(check: &Healthcheck) -> HealthConfig {
    HealthConfig {
        test: match &check.test {
            None => Vec::new(),
            Some(HealthTest::Disabled) => strings(&["NONE"]),
            Some(HealthTest::Shell(line)) => strings(&["CMD-SHELL", line]),
            Some(HealthTest::Exec(args)) => std::iter::once("CMD".to_owned()).chain(args.iter().cloned()).collect(),
        },
        interval: check.interval.map(nanos),
        timeout: check.timeout.map(nanos),
        start_period: check.start_period.map(nanos),
        start_interval: check.start_interval.map(nanos),
        retries: check.retries,
    }
}
