//! Applies changes to backup targets and repositories.

use std::sync::Arc;

use model::{BackupOwner, BackupRepository, ClusterVolume, TaskState};

use crate::state::backups::StoredTarget;
use crate::state::rebuild::is_backup_of;
use crate::state::{ApplyError, Draft, Event, State};

const TARGET: &str = "backup target";
const TARGETS_MAX: usize = 64;

fn differs<'a, T: PartialEq>(before: &'a State, after: &'a State, part: impl Fn(&'a State) -> T) -> bool {
    part(before) != part(after)
}

/// Records whether this entry has changed something that a rebuild needs.
pub(crate) fn note_change_for_backup(draft: &mut Draft, before: &State) {
    let after = &draft.state;
    if after.backups.targets.is_empty() {
        return;
    }

    let matters = |event: &Event| match event {
        Event::Repository(id) => differs(before, after, |state| {
            let repository = state.backups.repositories.get(id).filter(|it| it.owner != BackupOwner::Cluster)?;
            Some(repository.last_good().map(|backup| backup.id))
        }),
        _ if !draft.actor.is_empty() => true,
        Event::Cluster | Event::BackupTargets | Event::Certificates | Event::Secret(_) | Event::Config(_) => true,
        Event::Node(id) => differs(before, after, |state| {
            state.nodes.get(id).map(|it| (&it.spec, &it.description.hostname, &it.description.volumes))
        }),
        Event::Service(id) => differs(before, after, |state| {
            state.services.get(id).map(|it| (it.spec.at_max_scale(), it.has_new_target()))
        }),
        Event::Task(id) => {
            after.tasks.get(id).is_some_and(|task| task.run.is_none() && task.status.state == TaskState::Complete)
        }
        _ => false,
    };
    if draft.events.iter().any(matters) || !before.volumes.changes(&after.volumes).is_empty() {
        draft.state.backups.changed_version = draft.version;
    }
}

pub(crate) fn put_backup_target(draft: &mut Draft, next: &StoredTarget) -> Result<(), ApplyError> {
    let name = next.target.name.clone();
    let targets = &mut draft.state.backups.targets;
    let current_version = targets.get(&name).map_or(0, |it| it.version);
    if next.version != current_version {
        return Err(ApplyError::Stale { kind: TARGET, id: name, expected_version: next.version, current_version });
    }
    if current_version == 0 && targets.len() >= TARGETS_MAX {
        let reason = format!("there can be at most {TARGETS_MAX} targets; remove one first");
        return Err(ApplyError::SizeLimit { kind: TARGET, name, reason });
    }

    targets.insert(name, Arc::new(StoredTarget { version: draft.version, ..next.clone() }));
    draft.events.insert(Event::BackupTargets);
    Ok(())
}

pub(crate) fn remove_backup_target(draft: &mut Draft, name: &str) -> Result<(), ApplyError> {
    let backups = &mut draft.state.backups;
    backups.targets.remove(name).ok_or_else(|| ApplyError::NotFound { kind: TARGET, name: name.to_owned() })?;

    backups.repositories = backups.repositories.clone().into_iter().filter(|(_, it)| it.target != name).collect();
    draft.events.insert(Event::BackupTargets);
    Ok(())
}

/// Records in the repositories of `copy` that the copy which takes its place has other data.
pub(super) fn abandon_backed_up(draft: &mut Draft, copy: &ClusterVolume) -> Result<(), ApplyError> {
    let own = draft.state.backups.all().filter(|it| is_backup_of(it, copy) && it.upkeep.volume_id.is_some());
    for mut repository in Vec::from_iter(own.cloned()) {
        repository.upkeep.is_abandoned = true;
        put_repository(draft, &repository)?;
    }
    Ok(())
}

pub(crate) fn put_repository(draft: &mut Draft, next: &BackupRepository) -> Result<(), ApplyError> {
    // A user's first backup and the planner may both create the repository of a copy.
    let is_same_copy = |it: &&BackupRepository| {
        it.volume == next.volume && it.target == next.target && it.owner == next.owner && it.stack == next.stack
    };
    let backups = &draft.state.backups;
    let current =
        backups.repositories.get(&next.id).map(Arc::as_ref).or_else(|| {
            backups.all().filter(|it| !it.upkeep.is_inherited && !next.upkeep.is_inherited).find(is_same_copy)
        });
    let current_version = current.map_or(0, |it| it.version);
    if next.version != current_version {
        let id = next.path.clone();
        return Err(ApplyError::Stale { kind: "repository", id, expected_version: next.version, current_version });
    }

    let stored = BackupRepository { version: draft.version, ..next.clone() };
    draft.state.backups.repositories.insert(next.id, Arc::new(stored));
    draft.events.insert(Event::Repository(next.id));
    Ok(())
}
