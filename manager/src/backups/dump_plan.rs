//! Decides what the restore of a dump does.

use api::backup::RestoreBackupRequest;
use model::{BackupContent, BackupMethod, BackupOwner, BackupRepository};
use tonic::Status;

use super::unloaded_dumps::restore_options;
use crate::backups::restore::Restore;
use crate::backups::sources::{self, Source};
use crate::state::State;
use crate::state::backups::BackupChange;
use crate::state::rebuild::is_backup_of;

/// A restore that runs the `restore` command of a volume.
#[derive(Debug)]
pub struct Load {
    /// The repository, with only the chosen dump.
    pub chosen: BackupRepository,
    /// The copy whose service loads the dump. The target of its policy is that of `chosen`.
    pub source: Source,
    /// Whether to continue if the present data cannot be dumped.
    pub accepts_data_loss: bool,
}

/// What a restore does with one of its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// Writes the files of the snapshot. A dump becomes one file.
    Write,
    /// Creates a lost or deleted volume without files, so that its service can start.
    CreateEmpty,
    /// Runs the `restore` command.
    Load,
}

/// Returns the dump that `restore` loads into a running service, or `None` if it only writes volumes.
///
/// # Errors
/// Fails if the dump cannot be loaded as things are, and names the way to do it.
pub fn plan(state: &State, restore: &Restore, request: &RestoreBackupRequest) -> Result<Option<Load>, Status> {
    if restore.volumes.iter().any(|(_, it)| is_dump(it) && it.volume == request.name) {
        return Err(Status::invalid_argument("--name puts a dump into a volume as a file, so it needs another name"));
    }

    let loaded = restore.volumes.iter().find(|(name, chosen)| action(state, restore, name, chosen) == Action::Load);
    let Some((name, chosen)) = loaded else { return Ok(None) };
    let options = |it: &BackupRepository| {
        let backup = it.last_good().map(|backup| restore_options(state, it, backup.id, restore.node));
        backup.unwrap_or_default()
    };

    if restore.volumes.len() > 1 {
        let step = |(_, it): &(String, BackupRepository)| {
            let when = if is_dump(it) { "while its service runs" } else { "while its services are stopped" };
            format!("`orca backup restore {} --alone {}` {when}", options(it), it.volume)
        };
        let steps = Vec::from_iter(restore.volumes.iter().map(step)).join(", and ");
        return Err(Status::failed_precondition(format!(
            "the backup has a dump, so its volumes are restored one at a time: run {steps}"
        )));
    }

    let has_commands = |it: &Source| matches!(it.policy.method, BackupMethod::Dump(_));
    let mut covered = sources::sets(state).into_iter().flatten();
    let Some(mut source) = covered.find(|it| it.volume == *name && it.node == restore.node && has_commands(it)) else {
        return Err(Status::failed_precondition(format!(
            "this backup of volume {name} is a dump, and no service on the node has a command to load it: start the \
             service with `dump` and `restore` in the volume's x-orca-backup, or get the dump as a file with \
             `orca backup restore {} --name {name}-dump {name}`",
            options(chosen)
        )));
    };

    source.policy.target.clone_from(&chosen.target);
    Ok(Some(Load { chosen: chosen.clone(), source, accepts_data_loss: request.accept_data_loss }))
}

/// Returns the names of the volumes that `restore` creates without files.
///
/// # Errors
/// Fails if a volume has appeared since the restore was planned. A dump must never replace its files.
pub fn empty_volumes(state: &State, restore: &Restore) -> Result<Vec<String>, Status> {
    let mut empty = Vec::new();
    for (name, chosen) in &restore.volumes {
        match action(state, restore, name, chosen) {
            Action::Write => {}
            Action::CreateEmpty => empty.push(name.clone()),
            Action::Load => return Err(Status::aborted(format!("volume {name} exists now: run the command again"))),
        }
    }
    Ok(empty)
}

fn is_dump(chosen: &BackupRepository) -> bool {
    chosen.last_good().is_some_and(|backup| backup.content == BackupContent::Dump)
}

fn action(state: &State, restore: &Restore, name: &str, chosen: &BackupRepository) -> Action {
    let Some(node) = state.nodes.get(&restore.node).filter(|_| is_dump(chosen)) else { return Action::Write };

    let mut lost = state.lost_volumes().filter(|copy| is_backup_of(chosen, copy));
    let is_rebound = |it: &BackupChange| matches!(it, BackupChange::Rebind { volume, .. } if volume == name);
    let is_new = state.volumes.get(name, node.id).is_none();
    let replaces_lost_copy = is_new && lost.any(|copy| state.name_after_rebuild(copy, node) == name);
    if replaces_lost_copy || restore.rebinds.iter().any(is_rebound) {
        return Action::CreateEmpty;
    }
    if name != chosen.volume {
        return Action::Write;
    }

    // A slot that keeps its copy on another node would never use the new volume.
    let stays_elsewhere = match &chosen.owner {
        BackupOwner::Slot(user) => state.volumes.named(name).any(|it| it.users.contains(user) && it.node != node.id),
        BackupOwner::Node(_) | BackupOwner::Cluster => false,
    };
    // A node does not list its projects' volumes with driver options.
    let is_covered = || sources::sets(state).iter().flatten().any(|it| it.volume == name && it.node == node.id);
    let exists = node.description.volumes.contains(name) || is_new && is_covered();
    if exists || stays_elsewhere { Action::Load } else { Action::CreateEmpty }
}
