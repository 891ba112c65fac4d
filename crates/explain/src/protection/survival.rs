//! Finds the newest copy of some data that would outlast a loss. Pure.

use std::time::Duration;

use model::{BackupTarget, NodeId, NodeState, Timestamp};

use super::backups::is_empty;
use super::data::{Data, Storage};
use crate::snapshot::Snapshot;

/// What is lost together with the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    Disk,
    Node,
    AllNodes,
}

impl Loss {
    pub const ALL: [Self; 3] = [Self::Disk, Self::Node, Self::AllNodes];

    /// Returns whether `target` outlasts this loss for data on `node`. Orca does not know what a directory is on,
    /// so it counts as a part of its node.
    pub(super) fn spares(self, target: &BackupTarget, node: NodeId) -> bool {
        match self {
            Self::Disk => target.node != Some(node) || !target.is_on_data_disk,
            Self::Node => target.node != Some(node),
            Self::AllNodes => target.node.is_none(),
        }
    }
}

/// What is left of the data after a loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survivor {
    Nothing,
    /// The data itself, which is on no node.
    SharedStorage,
    Backup {
        target: String,
        at: Timestamp,
    },
    Standby {
        node: String,
        at: Timestamp,
    },
}

impl Survivor {
    /// Returns the newest copy that outlasts `loss`. One on a node that is down may be lost already.
    pub(super) fn find(snapshot: &Snapshot, data: &Data<'_>, loss: Loss) -> Self {
        if matches!(data.storage, Storage::SharedVolume(_)) {
            return Self::SharedStorage;
        }

        let is_down = |id: NodeId| snapshot.node(id).is_none_or(|node| node.state == NodeState::Down);
        let is_left = |target: &&BackupTarget| loss.spares(target, data.node) && !target.node.is_some_and(is_down);

        let backups = data.repositories.iter().filter_map(|repository| {
            let target = snapshot.backup_targets.get(&repository.target).filter(is_left)?;
            let last = repository.last_good().filter(|backup| !is_empty(repository, backup))?;
            Some(Self::Backup { target: target.name.clone(), at: last.at })
        });
        let standby = data.standby.filter(|_| loss != Loss::AllNodes).and_then(|standby| {
            let copy = standby.newest().filter(|copy| !is_down(copy.node))?;
            Some(Self::Standby { node: snapshot.node(copy.node)?.name(), at: copy.report.as_of })
        });
        backups.chain(standby).max_by_key(Self::time).unwrap_or(Self::Nothing)
    }

    /// Returns the time of the data in a copy.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Self::Nothing | Self::SharedStorage => None,
            Self::Backup { at, .. } | Self::Standby { at, .. } => Some(*at),
        }
    }

    /// Names the copy, such as `backup in offsite`.
    pub fn name(&self) -> String {
        match self {
            Self::Nothing => "nothing".into(),
            Self::SharedStorage => "shared storage".into(),
            Self::Backup { target, .. } => format!("backup in {target}"),
            Self::Standby { node, .. } => format!("standby on {node}"),
        }
    }

    /// Names the copy and its age, such as `backup in offsite (5h old)`.
    pub fn describe(&self, now: Timestamp) -> String {
        self.time().map_or_else(|| self.name(), |at| format!("{} ({} old)", self.name(), short_age(now.since(at))))
    }
}

fn short_age(age: Duration) -> String {
    match age.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds @ 7200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}
