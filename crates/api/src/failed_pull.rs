//! Marks the errors that already say which image cannot be pulled, so that clients do not repeat it.

use tonic::Status;
use tonic::metadata::MetadataValue;

const HEADER: &str = "orca-failed-pull";

/// Records that the message of `status` names the pull that failed.
pub fn mark(status: &mut Status) {
    status.metadata_mut().insert(HEADER, MetadataValue::from_static("1"));
}

/// Returns whether the message of `status` names the pull that failed.
pub fn is_marked(status: &Status) -> bool {
    status.metadata().contains_key(HEADER)
}
