//! Converts requests to specs, and snapshots to responses.

pub mod container;
pub mod image;
pub mod metrics;
pub mod sandbox;
mod security;
pub mod stats;

use std::collections::HashMap;

/// Returns `text`, unless it has protobuf's value for an absent string.
pub fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Returns whether `label` has each value of a label selector.
pub fn has_labels<'a>(selector: &HashMap<String, String>, label: impl Fn(&str) -> Option<&'a String>) -> bool {
    selector.iter().all(|(key, value)| label(key) == Some(value))
}
