//! The managers' record of standby copies.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::{MoveId, NodeId, StandbyId, StandbyReport, TaskNeeds, Timestamp, VolumeClaims};

/// The standby of a group of volumes that move together. It follows them to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standby {
    pub id: StandbyId,
    /// The number of changes so far, apart from the standby nodes' reports.
    pub revision: u64,
    /// The node on which the services use the volumes.
    pub source: NodeId,
    pub volumes: VolumeClaims,
    /// The names of the services that use the volumes. Empty if the record only waits for its copies to be deleted.
    pub services: BTreeSet<String>,
    pub settings: StandbySettings,
    pub needs: TaskNeeds,
    /// One copy, or more while a standby node is being replaced, oldest first.
    pub copies: Vec<StandbyCopy>,
    /// When the volumes got a standby, or last changed nodes.
    pub since: Timestamp,
    /// When the source went down or lost the data. [`Timestamp::NEVER`] while it is available.
    pub lost_at: Timestamp,
    /// When a restore or an import replaced files on the source, until every copy is newer. Otherwise
    /// [`Timestamp::NEVER`].
    pub replaced_at: Timestamp,
    /// When a move of the volumes last failed, or [`Timestamp::NEVER`].
    pub move_failed_at: Timestamp,
    /// Whether a task without a lease may be writing on the source, although the managers have given it up.
    pub is_unfenced: bool,
    /// Why the volumes are not protected as configured, for example because no node suits. See [`Self::error`].
    pub problem: String,
    /// Why there is no failover although the source is lost, and what an operator can do. Otherwise empty.
    pub waiting: String,
    pub last_failover: Option<FailoverRecord>,
}

/// The strictest settings among the policies of a group's volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StandbySettings {
    pub interval: Duration,
    pub max_pause: Duration,
    pub max_loss: Duration,
    /// Whether a policy has `failover: auto`.
    pub is_automatic: bool,
}

/// The copy of a [`Standby`] on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyCopy {
    pub node: NodeId,
    /// The standby node's last report, which has the ID of the copy.
    pub report: StandbyReport,
    pub reported_at: Timestamp,
    /// Since when the standby node has been unsuitable or has reported errors, or [`Timestamp::NEVER`].
    pub failing_since: Timestamp,
    /// When the standby node last came back. If it has made no copy since, the same outage may have hit the source.
    pub returned_at: Timestamp,
    /// Whether it had rebooted.
    pub has_rebooted: bool,
    /// Whether the standby node must delete the copy.
    pub is_retired: bool,
}

impl StandbyCopy {
    /// The most copies that one node holds.
    pub const MAX_PER_NODE: usize = 64;

    /// Creates the record of a copy that `node` has yet to make.
    pub fn new(id: StandbyId, node: NodeId) -> Self {
        Self {
            node,
            report: StandbyReport::new(id),
            reported_at: Timestamp::NEVER,
            failing_since: Timestamp::NEVER,
            returned_at: Timestamp::NEVER,
            has_rebooted: false,
            is_retired: false,
        }
    }
}

/// A promotion that has lost the writes between `as_of` and `lost_at`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailoverRecord {
    pub id: MoveId,
    pub at: Timestamp,
    /// The hostname of the lost node.
    pub from: String,
    /// The hostname of the node whose copy was promoted.
    pub to: String,
    pub as_of: Timestamp,
    pub lost_at: Timestamp,
    pub is_automatic: bool,
}

impl Standby {
    /// Creates a record without services or copies.
    pub fn new(id: StandbyId, source: NodeId, volumes: VolumeClaims, since: Timestamp) -> Self {
        Self {
            id,
            revision: 0,
            source,
            volumes,
            services: BTreeSet::new(),
            settings: StandbySettings::default(),
            needs: TaskNeeds::default(),
            copies: Vec::new(),
            since,
            lost_at: Timestamp::NEVER,
            replaced_at: Timestamp::NEVER,
            move_failed_at: Timestamp::NEVER,
            is_unfenced: false,
            problem: String::new(),
            waiting: String::new(),
            last_failover: None,
        }
    }

    /// Returns whether this is the standby of the volume `name` on `node`.
    pub fn covers(&self, name: &str, node: NodeId) -> bool {
        self.source == node && self.volumes.contains_key(name)
    }

    /// Returns whether services need the standby. Other records are not shown to users.
    pub fn is_wanted(&self) -> bool {
        !self.services.is_empty()
    }

    /// Returns the copies that are not being deleted, oldest first.
    pub fn live_copies(&self) -> impl DoubleEndedIterator<Item = &StandbyCopy> {
        self.copies.iter().filter(|copy| !copy.is_retired)
    }

    /// Returns whether `copy` has all of the volumes.
    pub fn is_complete(&self, copy: &StandbyCopy) -> bool {
        copy.report.as_of.is_set() && self.volumes.keys().all(|name| copy.report.volumes.contains(name))
    }

    /// Returns whether `copy` has the files that a restore or an import has since replaced on the source.
    pub fn predates_restore(&self, copy: &StandbyCopy) -> bool {
        copy.report.as_of.is_set() && copy.report.as_of < self.replaced_at
    }

    /// Returns the complete copy with the latest data.
    pub fn newest(&self) -> Option<&StandbyCopy> {
        self.live_copies().filter(|copy| self.is_complete(copy)).max_by_key(|copy| copy.report.as_of)
    }

    /// Returns the node with the newest copy, or else the one that is making the first.
    pub fn standby_node(&self) -> Option<NodeId> {
        self.newest().or(self.live_copies().next_back()).map(|copy| copy.node)
    }

    /// Returns the age of the newest copy. `now` should come from a manager's clock.
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
        self.newest().map(|copy| now.since(copy.report.as_of))
    }

    /// Returns whether the newest copy is older than `max_loss`, or there has been none for that long.
    pub fn is_stale(&self, now: Timestamp) -> bool {
        self.is_wanted() && self.age(now).unwrap_or(now.since(self.since)) > self.settings.max_loss
    }

    /// Returns the most important thing that is wrong, according to the managers or a standby node.
    pub fn error(&self) -> Option<&str> {
        let reported = self.live_copies().rev().flat_map(|copy| [&copy.report.error, &copy.report.obstacle]);
        [&self.waiting, &self.problem].into_iter().chain(reported).map(String::as_str).find(|text| !text.is_empty())
    }

    /// Returns the names of the volumes, separated by commas.
    pub fn names(&self) -> String {
        Vec::from_iter(self.volumes.keys().map(String::as_str)).join(", ")
    }
}
