//! The sizes of specs, as the limits count them.
//!
//! An empty list item takes two bytes on the wire and many more in memory, so every field adds to the encoded length.

use std::collections::BTreeMap;

use api::{feature_level, types};
use model::{NetworkSpec, Release, ServiceSpec, TaskSpec};
use prost::Message;

/// What an object costs in addition to its fields.
const OBJECT_BYTES: usize = 512;
/// What a map entry or a nested message costs in addition to its fields.
const ENTRY_BYTES: usize = 48;
const VALUE_BYTES: usize = 8;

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
