//! Notifies a reader of a volume that something has begun to change its files, without holding that back.
//!
//! Each change is announced before its first write, so whatever was read until then is consistent.

use std::sync::Arc;

use super::volume_access::{Gate, Writes, writable_volumes};
use super::{ContainerManagerInner, ExclusiveVolume};
use crate::record::ContainerRecord;

/// What has happened to the files of a volume, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VolumeChange {
    Written,
    Replaced,
}

/// Observes one volume from the moment of its creation.
pub(crate) struct VolumeWatch {
    gate: Arc<Gate>,
    since: Writes,
}

/// Marks a copy into a container as active, until it is dropped.
pub(super) struct ActiveCopy(Vec<Arc<Gate>>);

impl ExclusiveVolume {
    /// Unlocks the volume, and observes it from now on.
    pub(crate) fn watch(self) -> VolumeWatch {
        let since = *self.gate.writes.borrow();
        VolumeWatch { gate: self.gate.clone(), since }
    }
}

impl VolumeWatch {
    /// Returns the largest change so far. Containers that were running already do not count.
    pub fn change(&self) -> Option<VolumeChange> {
        let now = *self.gate.writes.borrow();
        if now.replacements != self.since.replacements {
            return Some(VolumeChange::Replaced);
        }
        (now.writers != self.since.writers || self.since.active_copies > 0).then_some(VolumeChange::Written)
    }

    /// Waits for a change of at least `least`.
    pub async fn wait_for(&self, least: VolumeChange) {
        let mut writes = self.gate.writes.subscribe();
        while self.change() < Some(least) && writes.changed().await.is_ok() {}
    }
}

impl ContainerManagerInner {
    /// Announces that a container starts.
    pub(super) fn announce_writer(&self, record: &ContainerRecord) {
        for name in writable_volumes(record) {
            self.volume_gates.get(name.to_owned()).writes.send_modify(|writes| writes.writers += 1);
        }
    }

    /// Announces that files are copied into a container.
    pub(super) fn announce_copy(&self, record: &ContainerRecord) -> ActiveCopy {
        let gates = Vec::from_iter(writable_volumes(record).map(|name| self.volume_gates.get(name.to_owned())));
        for gate in &gates {
            gate.writes.send_modify(|writes| {
                writes.writers += 1;
                writes.active_copies += 1;
            });
        }
        ActiveCopy(gates)
    }

    /// Announces that the files of a volume are replaced or deleted.
    pub(super) fn announce_replacement(&self, name: &str) {
        self.volume_gates.get(name.to_owned()).writes.send_modify(|writes| writes.replacements += 1);
    }
}

impl Drop for ActiveCopy {
    fn drop(&mut self) {
        for gate in &self.0 {
            gate.writes.send_modify(|writes| writes.active_copies -= 1);
        }
    }
}
