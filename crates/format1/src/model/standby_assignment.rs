//! What nodes do and report for standby copies. [`crate::model::VolumeMove::standby`] describes promotion.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{PortSpec, StandbyId, Timestamp};

/// What the tasks need on the holder, as in a [`crate::model::VolumeMove`]. In `StandbyMode::Refresh` and
/// [`StandbyMode::Keep`], the holder fetches the missing images and checks the rest, after each change and
/// periodically. This never holds up a transfer.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TaskNeeds {
    pub images: BTreeSet<String>,
    pub confined_stacks: BTreeSet<String>,
    pub bind_sources: BTreeSet<String>,
    pub host_ports: Vec<PortSpec>,
}

/// What a holder knows about an assigned copy. It has no progress, so it changes about once per transfer.
///
/// A missing report changes nothing. A holder sends none until it has read the copy's state from its disk.
#[derive(Clone, PartialEq, Eq)]
pub struct StandbyReport {
    pub id: StandbyId,
    /// The complete copy has every write from before this time: the [date](LeaderClock::date) of the moment before the
    /// holder requested the capture. It is stored with the copy. [`Timestamp::NEVER`] if there is no complete copy.
    pub as_of: Timestamp,
    /// The volumes in the complete copy.
    pub volumes: BTreeSet<String>,
    /// The number of bytes that the last successful transfer received.
    pub bytes: u64,
    /// How long its capture paused the containers.
    pub pause: Duration,
    /// Why the last transfer failed, on either node. Empty once one has succeeded.
    pub error: String,
    /// Why the tasks could not start on the holder: one of the [`TaskNeeds`] is not met. Otherwise empty.
    pub obstacle: String,
    /// Whether the holder has completed `StandbyMode::Discard`.
    pub is_discarded: bool,
}

impl StandbyReport {
    /// Creates the report of a holder that has no copy yet.
    pub fn new(id: StandbyId) -> Self {
        Self {
            id,
            as_of: Timestamp::NEVER,
            volumes: BTreeSet::new(),
            bytes: 0,
            pause: Duration::ZERO,
            error: String::new(),
            obstacle: String::new(),
            is_discarded: false,
        }
    }
}
