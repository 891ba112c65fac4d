//! The sizes of specs, as the limits count them.
//!
//! An empty list item takes two bytes on the wire and many more in memory, so every field adds to the encoded length.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use api::{feature_level, types};
use imbl::OrdMap;
use model::{NetworkSpec, Release, ServiceId, ServiceSpec, TaskSpec};
use prost::Message;

/// What an object costs in addition to its fields.
const OBJECT_BYTES: usize = 512;
/// What a map entry or a nested message costs in addition to its fields.
const ENTRY_BYTES: usize = 48;
const VALUE_BYTES: usize = 8;

/// What one service and its tasks add to the totals of their stack, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServiceSizes {
    pub(crate) spec: u64,
    pub(crate) earlier_specs: u64,
}

/// Remembers the [`ServiceSizes`], because computing them encodes every spec. The versions of the state share an entry
/// until its service, or the spec of one of its tasks, changes. Comparisons of states ignore it.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownSizes(OrdMap<ServiceId, Arc<OnceLock<ServiceSizes>>>);

impl PartialEq for KnownSizes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl KnownSizes {
    /// Returns the sizes of a service, and calls `compute` only if they are not known.
    pub(crate) fn get(&self, service: ServiceId, compute: impl FnOnce() -> ServiceSizes) -> ServiceSizes {
        match self.0.get(&service) {
            Some(known) => *known.get_or_init(compute),
            None => compute(),
        }
    }

    pub(super) fn reset(&mut self, service: ServiceId) {
        self.0.insert(service, Arc::default());
    }

    /// Like [`reset`](Self::reset), but does nothing for a service that does not exist.
    pub(super) fn reset_known(&mut self, service: ServiceId) {
        if let Some(known) = self.0.get_mut(&service) {
            *known = Arc::default();
        }
    }

    pub(super) fn remove(&mut self, service: ServiceId) {
        self.0.remove(&service);
    }
}

/// Returns the size of a service's spec in bytes.
pub fn of_service(spec: &ServiceSpec) -> usize {
    of_message("types.v1.ServiceSpec", &types::ServiceSpec::from(spec.clone()))
}

/// Returns the size of a task's spec in bytes.
pub fn of_task(spec: &TaskSpec) -> usize {
    of_message("types.v1.TaskSpec", &types::TaskSpec::from(spec.clone()))
}

/// Returns the size of a network's spec in bytes.
pub fn of_network(spec: &NetworkSpec) -> usize {
    of_message("types.v1.NetworkSpec", &types::NetworkSpec::from(spec.clone()))
}

/// Returns the size of a release's specs in bytes.
pub fn of_release(release: &Release) -> usize {
    release.services.iter().map(of_service).chain(release.networks.iter().map(of_network)).sum()
}

/// Returns the size in bytes of a secret or config with these labels, without its content.
pub fn of_labels(labels: &BTreeMap<String, String>) -> usize {
    let entries = labels.iter().map(|(key, value)| ENTRY_BYTES + 2 * VALUE_BYTES + key.len() + value.len());
    OBJECT_BYTES + entries.sum::<usize>()
}

fn of_message(name: &str, message: &impl Message) -> usize {
    let encoded = message.encode_to_vec();
    OBJECT_BYTES + encoded.len() + feature_level::sum_fields(name, &encoded, field_cost).unwrap_or_default()
}

fn field_cost(message: Option<&str>) -> usize {
    match message {
        // The managers keep a record of each task's volumes.
        Some("types.v1.Mount") => OBJECT_BYTES,
        // A member holds a whole container spec, and has a status in each task.
        Some("types.v1.GroupMember") => 2 * OBJECT_BYTES,
        // Ports are small, and their number has its own limit.
        Some("types.v1.PortSpec") => 0,
        Some(_) => ENTRY_BYTES,
        None => VALUE_BYTES,
    }
}
