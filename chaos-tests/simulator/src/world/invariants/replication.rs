//! Replication: a manager that applies a log entry gets the state that the leader has decided on.

use manager::state::{State, codec};
use prost::Message;

use crate::mutant::Mutant;

/// Encodes the entry for the leader's change from `before` to `after`, and applies it as a follower.
pub fn check(before: &State, after: &State, mutant: Option<Mutant>) -> Result<(), String> {
    let mut entry = codec::entry_between(before, after);
    if mutant == Some(Mutant::LogsNoDeletions) {
        entry.changes.retain(|change| !change.is_deleted);
    }

    match codec::apply_entry(before, &entry.encode_to_vec()) {
        Ok(follower) if follower == *after => Ok(()),
        Ok(_) => Err(format!("a follower's state differs from the leader's at version {}", after.version)),
        Err(error) => Err(format!("a follower cannot apply the entry for version {}: {error}", after.version)),
    }
}
