//! Moves of local volumes between nodes.

use std::collections::BTreeSet;

use crate::{MoveId, NodeId, PortSpec, StandbyId, VolumeClaims};

/// The error of a cancelled move, which ends in the same phase as a failed one.
pub const MOVE_CANCELLED: &str = "the move was cancelled";

/// A move of volumes from one node to another. Volumes that one task mounts move together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeMove {
    pub id: MoveId,
    pub source: NodeId,
    pub target: NodeId,
    /// The volumes, each with the identity that its data has on both nodes.
    pub volumes: VolumeClaims,
    /// The images that the target fetches before the tasks stop.
    pub images: BTreeSet<String>,
    /// The stacks of the confined tasks. If there are any, the images are fetched on their behalf.
    pub confined_stacks: BTreeSet<String>,
    /// The paths that must exist on the target, because the tasks mount them.
    pub bind_sources: BTreeSet<String>,
    /// The ports that must be free on the target, because the tasks publish them in host mode.
    pub host_ports: Vec<PortSpec>,
    /// The target's standby copy of the volumes, if it has one. The target starts from its files, so that only changes
    /// are transferred. The copy must stay whole until `Releasing`, because the source may still be lost.
    pub standby: Option<StandbyId>,
    /// Set if the source is lost, so that the copy `standby` is promoted as it is. Such a move has three phases:
    ///
    /// - `Stopping`: the managers wait until no task can write on the source.
    /// - `Activating`: the target turns its complete copy of `volumes` into volumes with those identities. It reports
    ///   `Failed` only if it has no such copy and has activated nothing. The source changes nothing yet.
    /// - `Cleaning`: whenever the source returns, it stops all containers that mount its volumes of those names, and
    ///   [preserves](crate::preserved_name) the volumes. It skips a volume that is missing, or that has the identity in
    ///   `volumes` or a later one, because restored managers may repeat the step. For a source that has joined again as
    ///   another node, a move has only this phase, and no `standby`. So has the move that preserves the copy
    ///   of a lost target after `Returning`.
    pub promotion: Option<StandbyPromotion>,
    pub phase: MovePhase,
    /// The number of phase changes so far. A phase can repeat, so reports refer to this number.
    pub step: u32,
    /// Why the move failed. In other phases, what the verified copy lacks, which is usually nothing.
    pub error: String,
}

/// Who has decided to promote a standby copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbyPromotion {
    /// Whether the leader has, because of `failover: auto`.
    pub is_automatic: bool,
    /// Whether an operator has confirmed that the source is switched off.
    pub is_source_off: bool,
}

/// The phases of a move, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MovePhase {
    /// The target copies the files while the tasks run.
    Copying,
    /// The tasks stop.
    Stopping,
    /// The target copies the remaining changes and verifies its copy.
    Verifying,
    /// The source removes the identity from its copy. From now on, the move cannot be cancelled.
    Releasing,
    /// The target turns its copy into volumes.
    Activating,
    /// Only if the target is lost while it activates: the source gives its own copy the
    /// [next identities](VolumeMove::next_identities), and the move then fails.
    Returning,
    /// The tasks start on the target, and the source deletes its copy.
    Cleaning,
    Complete,
    /// The move was cancelled or has failed. The source keeps its files.
    Failed,
}

impl VolumeMove {
    /// Returns the move after a step to `phase`.
    pub fn next(&self, phase: MovePhase) -> Self {
        Self { phase, step: self.step + 1, ..self.clone() }
    }

    /// Returns the move after it has failed with `error`.
    pub fn failed(&self, error: String) -> Self {
        Self { error, ..self.next(MovePhase::Failed) }
    }

    /// Returns the volumes with identities that supersede their current ones.
    pub fn next_identities(&self) -> VolumeClaims {
        self.volumes.iter().map(|(name, id)| (name.clone(), id.map(|id| id.next_generation(self.id.bits())))).collect()
    }

    /// Returns the name under which the source keeps its copy of `volume`, if the target's copy lacks something.
    pub fn kept_name(&self, volume: &str) -> Option<String> {
        // The number keeps truncated names unique.
        let number = self.volumes.keys().position(|name| name == volume)?;
        let is_kept = self.phase != MovePhase::Failed && !self.error.is_empty();
        is_kept.then(|| format!("{volume:.200}-kept-{}-{number}", self.id))
    }

    /// Describes what the target's copy lacks and where it is, unless the copy is complete.
    pub fn warning(&self) -> Option<String> {
        let kept = Vec::from_iter(self.volumes.keys().filter_map(|name| self.kept_name(name))).join(" ");
        (!kept.is_empty()).then(|| {
            format!("{}. The old node keeps all files until you run `orca volume rm {kept}` there", self.error)
        })
    }

    /// Returns the node that has to work for the move to continue.
    pub fn actor(&self) -> Option<NodeId> {
        match self.phase {
            MovePhase::Copying | MovePhase::Verifying | MovePhase::Activating => Some(self.target),
            MovePhase::Releasing | MovePhase::Returning | MovePhase::Cleaning => Some(self.source),
            MovePhase::Stopping | MovePhase::Complete | MovePhase::Failed => None,
        }
    }

    /// Returns whether the target is reading the source's files.
    pub fn is_transferring(&self) -> bool {
        matches!(self.phase, MovePhase::Copying | MovePhase::Verifying)
    }

    /// Returns whether `node` still takes part in the move.
    pub fn involves(&self, node: NodeId) -> bool {
        node == self.source && self.phase <= MovePhase::Cleaning
            || node == self.target && self.phase < MovePhase::Cleaning
    }

    /// Returns whether no task may start on the volume `name` on `node`.
    pub fn blocks(&self, name: &str, node: NodeId) -> bool {
        let is_live_copy = node == self.source && self.phase == MovePhase::Copying;
        self.involves(node) && !is_live_copy && self.volumes.contains_key(name)
    }

    /// Returns the names of the volumes, separated by commas.
    pub fn names(&self) -> String {
        Vec::from_iter(self.volumes.keys().map(String::as_str)).join(", ")
    }
}

/// A node's progress in one step of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveReport {
    pub id: MoveId,
    /// The value of [`VolumeMove::step`] that the report is about.
    pub step: u32,
    pub outcome: MoveOutcome,
    /// The number of bytes received in this step.
    pub bytes: u64,
    /// The error, if the outcome is `Retrying` or `Failed`. After a verification, what the copy lacks.
    pub error: String,
}

/// The state of a node's work on a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveOutcome {
    Working,
    /// The last attempt failed for a reason that may pass, such as a lost connection.
    Retrying,
    Done,
    /// Another attempt would fail too, for example because the disk is full.
    Failed,
}
