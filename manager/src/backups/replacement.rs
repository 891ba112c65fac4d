//! Notices that a volume was replaced or emptied, and settles that. Pure.
//!
//! Until a restore or an admin settles it, the earlier backups do not expire, and no backup is chosen automatically.

use std::collections::BTreeSet;

use api::backup::VolumeResult;
use model::{Backup, BackupId, BackupOwner, BackupPolicy, BackupRepository, NodeState, Timestamp, VolumeId};

use super::records;
use super::restore::{Restore, home};
use crate::state::State;
use crate::state::backups::BackupChange;

/// A few lines of text easily halve, so a smaller loss counts only if nothing is left.
const LOSS_BYTES_MIN: u64 = 1024;

/// Compares the backup `next`, which is about to be recorded, with what the volume had before.
pub(super) fn notice(repository: &mut BackupRepository, next: &Backup, policy: &BackupPolicy, id: Option<VolumeId>) {
    let has_same_scope = repository.upkeep.policy.as_ref().is_none_or(|former| former.exclude == policy.exclude);
    if is_other_volume(repository, id) || has_same_scope && has_shrunk(repository, next) {
        mark(repository, next);
    }

    repository.upkeep.volume_id = id;
    repository.upkeep.is_abandoned = false;
    repository.upkeep.restored_bytes = None;
}

/// Records a backup that was found in the target. Only its size shows a replacement.
pub(super) fn add_found(repository: &mut BackupRepository, found: Backup) {
    if has_shrunk(repository, &found) {
        mark(repository, &found);
    }
    repository.upkeep.restored_bytes = None;
    repository.backups.push(found);
}

fn is_other_volume(repository: &BackupRepository, id: Option<VolumeId>) -> bool {
    let Some((former, id)) = repository.upkeep.volume_id.zip(id) else { return false };

    // A move and a promotion give the copy of a slot a later identity. So does starting again without its data.
    let is_slot = matches!(repository.owner, BackupOwner::Slot(_));
    let has_moved = is_slot && id.supersedes(former) && !repository.upkeep.is_abandoned;
    id != former && !has_moved
}

fn has_shrunk(repository: &BackupRepository, next: &Backup) -> bool {
    let Some(last) = repository.last_good().filter(|last| last.content == next.content) else { return false };
    let former = repository.upkeep.restored_bytes.unwrap_or(last.bytes);
    let loss = former.saturating_sub(next.bytes);
    loss > next.bytes && (loss >= LOSS_BYTES_MIN || next.bytes == 0)
}

/// Starts a replacement at `next`, unless one is open or the volume had nothing to lose.
fn mark(repository: &mut BackupRepository, next: &Backup) {
    let had_data = repository.last_good().is_some_and(|last| last.files > 0)
        || repository.upkeep.restored_bytes.is_some_and(|bytes| bytes > 0);
    if had_data && !repository.replaced_at.is_set() && repository.owner != BackupOwner::Cluster {
        repository.replaced_at = next.at;
    }
}

/// Ends a replacement. The earlier backups expire after a grace period.
pub fn settle(repository: &mut BackupRepository) {
    let earlier = repository.backups.iter().filter(|backup| repository.precedes_replacement(backup));
    let earlier = BTreeSet::from_iter(earlier.map(|backup| backup.id));
    records::start_grace(repository, &earlier);
    repository.replaced_at = Timestamp::NEVER;
}

/// Returns the changes that make the restored files what the next backups are compared with, in every target. `state`
/// must have the changes of the restore.
pub(super) fn after_restore(state: &State, restore: &Restore, results: &[VolumeResult]) -> Vec<BackupChange> {
    let restored = restored_copies(state, restore);
    let undone = BTreeSet::from_iter(restored.iter().flat_map(|(it, backup)| undone_backups(it, backup)));

    let mut changes = Vec::new();
    for (repository, backup) in restored {
        let mut next = repository.clone();
        settle(&mut next);

        let rejected = next.backups.iter().map(|it| it.id).filter(|id| *id != backup.id);
        let rejected = rejected.filter(|id| undone.contains(id) || repository.upkeep.rejected.contains(id));
        next.upkeep.rejected = rejected.collect();

        let is_comparable = repository.last_good().is_some_and(|last| last.content == backup.content);
        next.upkeep.restored_bytes = is_comparable.then_some(backup.bytes);
        next.upkeep.volume_id = identity(state, restore, repository, results);
        next.upkeep.is_abandoned = false;
        changes.push(BackupChange::PutRepository(Box::new(next)));
    }
    changes
}

/// Returns the repositories of the copies that `restore` has replaced as a whole, each with the restored backup.
fn restored_copies<'a>(state: &'a State, restore: &'a Restore) -> Vec<(&'a BackupRepository, &'a Backup)> {
    let mut restored = Vec::new();
    for (name, chosen) in restore.volumes.iter().filter(|_| restore.paths.is_empty()) {
        let is_restored = |it: &&BackupRepository| {
            let home = home(state, it);
            let is_lost = state.nodes.get(&home).is_none_or(|node| node.state == NodeState::Down);
            it.volume == *name && (home == restore.node || is_lost && it.owner == chosen.owner)
        };
        restored.extend(state.backups.all().filter(is_restored).filter_map(|it| Some((it, chosen.last_good()?))));
    }
    restored
}

/// Returns the backups of a replacement, if the `restored` one is from before it.
fn undone_backups(repository: &BackupRepository, restored: &Backup) -> Vec<BackupId> {
    let later = repository.backups.iter().filter(|backup| !repository.precedes_replacement(backup));
    later.filter(|_| repository.precedes_replacement(restored)).map(|backup| backup.id).collect()
}

/// Returns the identity that the next backup will find, as far as it is known.
fn identity(
    state: &State,
    restore: &Restore,
    repository: &BackupRepository,
    results: &[VolumeResult],
) -> Option<VolumeId> {
    if let Some(copy) = state.volumes.get(&repository.volume, restore.node) {
        return copy.id;
    }

    let result = results.iter().find(|it| it.name == repository.volume && it.created_at > 0)?;
    (home(state, repository) == restore.node).then(|| VolumeId::from_random(result.created_at.into()))
}
