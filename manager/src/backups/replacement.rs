//! Notices that a volume was replaced or emptied, and settles that. Pure.
//!
//! Until a restore or an admin settles it, the earlier backups do not expire, and no backup is chosen automatically.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Backup, BackupId, BackupOwner, BackupPolicy, BackupRepository, Timestamp, VolumeId};

/// A few lines of text easily halve, so a smaller loss counts only if nothing is left.
const LOSS_BYTES_MIN: u64 = 1024;

/// How long backups outlast a change that could replace them with worthless ones.
pub const GRACE: Duration = Duration::from_secs(14 * 24 * 3600);

/// The number of backups from which no further ones get a grace period, so that the limit stays out of reach.
const GRACED_MAX: usize = 1200;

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
    start_grace(repository, &earlier);
    repository.replaced_at = Timestamp::NEVER;
}

/// Keeps the backups `ids` for [`GRACE`], unless the repository is close to its limit.
pub(super) fn start_grace(repository: &mut BackupRepository, ids: &BTreeSet<BackupId>) {
    if repository.backups.len() < GRACED_MAX {
        repository.backups.iter_mut().filter(|it| ids.contains(&it.id)).for_each(|it| it.grace = GRACE);
    }
}
