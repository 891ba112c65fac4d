//! The metadata of the objects in the replicated state.

use crate::Timestamp;

/// Metadata common to all objects in the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The state version at which the object last changed.
    pub version: u64,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}
