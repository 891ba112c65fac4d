//! What nodes do and report for standby copies. [`crate::VolumeMove::standby`] describes promotion.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::{NodeId, PortSpec, StandbyId, Timestamp, VolumeClaims};

/// One standby copy of a group of volumes, as its source and its standby node receive it.
///
/// The copy is not a volume: the standby node does not list it among its volumes, and no container can mount it. All
/// fields except `id` and `standby_node` can change. A transfer continues unless `source`, `volumes` or `mode` does, or
/// `replaced_at` increases.
///
/// A standby node deletes a complete copy only in [`StandbyMode::Discard`]. If the managers assign a copy neither here
/// nor in a move, or the node has left the cluster, it may be the last one. The standby node then
/// [preserves](preserved_name) it, or keeps it as a [`crate::SurvivingVolume`] if no manager is left to promote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyAssignment {
    pub id: StandbyId,
    pub source: NodeId,
    pub standby_node: NodeId,
    /// The volumes, which the source captures in one moment. It refuses if one is missing or has another identity. The
    /// standby node receives no identities, because it could use them to claim a newer copy.
    pub volumes: VolumeClaims,
    pub mode: StandbyMode,
    /// The time between the starts of two transfers.
    pub interval: Duration,
    /// How long a capture may pause the containers.
    pub max_pause: Duration,
    pub needs: TaskNeeds,
    /// [`crate::Standby::replaced_at`]. When it increases, a new transfer is due immediately.
    pub replaced_at: Timestamp,
    /// The leader's clock when it sent this. Whenever the value changes, the standby node makes a new [`LeaderClock`].
    pub leader_time: Timestamp,
}

/// What the nodes do with a standby copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandbyMode {
    /// The standby node pulls a capture immediately and then in every interval, and retries after a failure. It
    /// replaces the copy of all volumes atomically, once the new one is on disk. The source serves only the standby
    /// node, only in this mode, and limits how often that node can make it pause the containers.
    Refresh,
    /// The standby node ends any transfer and keeps its copy, because the source is unavailable or the volumes are
    /// moving.
    Keep,
    /// The standby node deletes whatever it has of the copy, and then reports [`StandbyReport::is_discarded`].
    Discard,
}

/// What the tasks need on the standby node, as in a [`crate::VolumeMove`]. In [`StandbyMode::Refresh`] and
/// [`StandbyMode::Keep`], the standby node fetches the missing images and checks the rest, after each change and
/// periodically. This never holds up a transfer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskNeeds {
    pub images: BTreeSet<String>,
    pub confined_stacks: BTreeSet<String>,
    pub bind_sources: BTreeSet<String>,
    pub host_ports: Vec<PortSpec>,
}

/// What a standby node knows about an assigned copy. It has no progress, so it changes about once per transfer.
///
/// A missing report changes nothing. A standby node sends none until it has read the copy's state from its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyReport {
    pub id: StandbyId,
    /// The complete copy has every write from before this time: the [date](LeaderClock::date) of the moment before the
    /// standby node requested the capture. It is stored with the copy. [`Timestamp::NEVER`] if there is no complete
    /// copy.
    pub as_of: Timestamp,
    /// The volumes in the complete copy.
    pub volumes: BTreeSet<String>,
    /// The number of bytes that the last successful transfer received.
    pub bytes: u64,
    /// How long its capture paused the containers.
    pub pause: Duration,
    /// Why the last transfer failed, on either node. Empty once one has succeeded.
    pub error: String,
    /// Why the tasks could not start on the standby node: one of the [`TaskNeeds`] is not met. Otherwise empty.
    pub obstacle: String,
    /// Whether the standby node has completed [`StandbyMode::Discard`].
    pub is_discarded: bool,
}

impl StandbyReport {
    /// Creates the report of a standby node that has no copy yet.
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

/// Converts a standby node's monotonic time to the leader's wall clock. A delayed message only makes a copy look older.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderClock {
    /// [`StandbyAssignment::leader_time`].
    pub leader_time: Timestamp,
    /// The standby node's monotonic time when it first saw that value.
    pub received: Duration,
}

impl LeaderClock {
    /// The difference from which a copy gets a new date. Each report brings a new clock, so it must exceed jitter.
    const TOLERANCE: Duration = Duration::from_secs(2);

    /// Returns the leader's time at the standby node's monotonic time `at`.
    pub fn date(self, at: Duration) -> Timestamp {
        let earlier = i64::try_from(self.received.saturating_sub(at).as_nanos()).unwrap_or(i64::MAX);
        Timestamp(self.leader_time.0.saturating_sub(earlier)).plus(at.saturating_sub(self.received))
    }

    /// Returns the date to report for a copy that was requested at the monotonic time `at`, and reported with `as_of`.
    /// The standby node calls it with each new clock if it still knows `at`, because a new leader's clock may differ.
    pub fn redate(self, at: Duration, as_of: Timestamp) -> Timestamp {
        let date = self.date(at);
        if date.since(as_of).max(as_of.since(date)) > Self::TOLERANCE { date } else { as_of }
    }
}

/// Returns the name under which a node preserves a copy of `volume`, as an ordinary volume with its labels and without
/// an identity. `id` has the bits of the ID of the move or standby copy that is the reason.
pub fn preserved_name(volume: &str, id: u128) -> String {
    format!("{volume}-aside-{:08x}", id >> 96)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_keeps_its_age_under_a_leader_with_another_clock() {
        let seconds = Duration::from_secs;
        let wall = |at| Timestamp::NEVER.plus(seconds(at));
        let clock = |leader, own| LeaderClock { leader_time: wall(leader), received: seconds(own) };

        assert_eq!(clock(1000, 10).date(seconds(30)), wall(1020));
        assert_eq!(clock(1029, 40).redate(seconds(30), wall(1020)), wall(1020), "a short delay keeps the date");
        assert_eq!(clock(500, 40).redate(seconds(30), wall(1020)), wall(490));
    }
}
