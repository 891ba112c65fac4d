//! Updates the records of the repositories whose volume a restore has replaced. Pure.

use std::collections::BTreeSet;

use api::backup::VolumeResult;
use model::{Backup, BackupId, BackupRepository, NodeState, VolumeId};

use super::replacement::settle;
use super::restore::{Restore, home};
use crate::state::State;
use crate::state::backups::BackupChange;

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
