//! The record of a volume that is empty or partly loaded, because its dump has yet to be restored. Such a volume is
//! reported and gets no backups, so that the dump stays the newest one.

use std::collections::BTreeMap;

use api::backup::LostVolumeStatus;
use model::{
    BackupId, BackupKind, BackupOperation, BackupOwner, BackupPolicy, BackupRepository, NodeId, Timestamp, UnloadedDump,
};
use tonic::Status;

use crate::backups::records;
use crate::backups::restore::Restore;
use crate::backups::sources::{Item, Source};
use crate::state::State;
use crate::state::backups::BackupChange;

/// Returns the dump of `repository` that a volume waits for, unless that backup was removed.
pub fn of(repository: &BackupRepository) -> Option<UnloadedDump> {
    repository.upkeep.unloaded.filter(|dump| repository.backups.iter().any(|backup| backup.id == dump.backup))
}

/// Records that no volume waits for a dump of `repository`.
pub fn clear(repository: &mut BackupRepository) {
    if repository.upkeep.unloaded.take().is_some() {
        records::clear_failure(repository, BackupOperation::Restore);
    }
}

/// Returns the repositories with a dump that `source` waits for. After a rebuild, they are not its own.
pub fn awaited_by<'a>(state: &'a State, source: &'a Source) -> impl Iterator<Item = &'a BackupRepository> {
    let is_same_copy = move |it: &BackupRepository, dump: UnloadedDump| {
        dump.node == source.node || matches!(&it.owner, BackupOwner::Slot(user) if source.bound.contains(user))
    };
    let named = state.backups.all().filter(move |it| it.volume == source.volume);
    named.filter(move |it| of(it).is_some_and(|dump| is_same_copy(it, dump)))
}

/// Refuses the backup of a volume that waits for a dump.
pub fn check(state: &State, item: &Item) -> Result<(), Status> {
    let awaited = awaited_by(state, &item.source).find_map(|it| describe(state, it));
    let Some(reason) = awaited.filter(|_| item.kind != BackupKind::BeforeRestore) else { return Ok(()) };

    Err(Status::failed_precondition(format!(
        "{reason}. To keep its present data instead, an admin can run `orca backup accept {}`",
        item.source.volume
    )))
}

/// Returns the options with which a restore chooses `backup` and `node`.
pub(super) fn restore_options(state: &State, repository: &BackupRepository, backup: BackupId, node: NodeId) -> String {
    // The backups of a slot follow it to its node.
    let has_moved = !matches!(repository.owner, BackupOwner::Slot(_)) && repository.node != node;
    let node = state.nodes.get(&node).filter(|_| has_moved);
    let node = node.map(|node| format!(" --node {}", node.name())).unwrap_or_default();
    format!("--backup {:.12}{node}", backup.to_string())
}

/// Says what to do if a volume waits for a dump of `repository`.
pub fn describe(state: &State, repository: &BackupRepository) -> Option<String> {
    let UnloadedDump { backup, node } = of(repository)?;
    let options = restore_options(state, repository, backup, node);
    let name = &repository.volume;
    Some(format!(
        "volume {name} lacks its data until its dump is loaded: once its service is running, run \
         `orca backup restore {options} --alone {name}`"
    ))
}

/// Returns the changes that mark the `empty` volumes of `restore`, and unmark those that it has given files. They must
/// precede its other changes.
pub fn changes(state: &State, restore: &Restore, empty: &[String]) -> Vec<BackupChange> {
    let Some(node) = state.nodes.get(&restore.node) else { return Vec::new() };

    let mut changed = BTreeMap::new();
    for (name, chosen) in &restore.volumes {
        let replaced = Source::find(state, name, node, BackupPolicy::new(""));
        for earlier in awaited_by(state, &replaced) {
            clear(changed.entry(earlier.id).or_insert_with(|| earlier.clone()));
        }

        let Some(whole) = state.backups.repositories.get(&chosen.id).filter(|_| empty.contains(name)) else { continue };
        let next = changed.entry(whole.id).or_insert_with(|| BackupRepository::clone(whole));
        next.upkeep.unloaded = chosen.last_good().map(|backup| UnloadedDump { backup: backup.id, node: node.id });
    }
    changed.into_values().map(|it| BackupChange::PutRepository(Box::new(it))).collect()
}

/// Returns `repository` with a failed restore, if a volume waits for its dump and nothing reports that yet.
pub fn reported(state: &State, repository: &BackupRepository, now: Timestamp) -> Option<BackupRepository> {
    let reason = describe(state, repository).filter(|_| repository.failure(BackupOperation::Restore).is_none())?;

    let mut next = repository.clone();
    records::fail(&mut next, BackupOperation::Restore, &reason, now);
    Some(next)
}

/// Fails if `restore` has left a volume waiting for its dump. The error ends with the restore's notes.
pub fn check_finished(state: &State, restore: &Restore) -> Result<(), Status> {
    let waiting = restore.volumes.iter().filter_map(|(name, chosen)| {
        let repository = state.backups.repositories.get(&chosen.id).filter(|it| it.volume == *name)?;
        of(repository).filter(|dump| dump.node == restore.node).and_then(|_| describe(state, repository))
    });
    let waiting = Vec::from_iter(waiting);
    if waiting.is_empty() {
        return Ok(());
    }

    let mut lines = vec![format!("the restore is not finished: {}", waiting.join("; "))];
    lines.extend(restore.notes.iter().cloned());
    Err(Status::failed_precondition(lines.join("\n")))
}

/// Returns the volumes that a rebuild has created, and whose dumps the user has yet to load.
pub fn of_rebuild(state: &State) -> Vec<LostVolumeStatus> {
    let Some(rebuild) = &state.backups.rebuild else { return Vec::new() };

    let created = rebuild.volumes.iter().filter(|((name, node), _)| state.volumes.get(name, *node).is_none());
    let statuses = created.filter_map(|((name, node), backup)| {
        let (repository, backup) = (*backup)?;
        let repository = state.backups.repositories.get(&repository)?;
        let old = rebuild.old_nodes.iter().find(|it| it.node.id == *node)?;
        Some(LostVolumeStatus {
            name: name.clone(),
            hostname: old.node.name(),
            saved_at: repository.backups.iter().find(|it| it.id == backup).map(|it| it.at.0),
            reason: describe(state, repository)?,
            awaits_dump: true,
            ..LostVolumeStatus::default()
        })
    });
    statuses.collect()
}
