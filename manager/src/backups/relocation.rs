//! Checks that the new location of a target has its backups.

use std::sync::Arc;

use backup::job::Verify;
use backup::{Access, Confined, ErrorKind, Prefix, SharedStore};
use model::{BackupOwner, BackupRepository};
use tonic::Status;

use super::connection::{self, PASSWORD_CHECK};
use super::repository::stored_snapshots;
use crate::state::State;
use crate::state::backups::{BackupChange, StoredTarget};

/// Fails unless `store` has every good backup of a volume that is recorded for `stored`. Returns the changes that
/// forget the backups of the cluster that it lacks: a copy cannot keep up with those, and the next one is due.
pub async fn check(state: &State, stored: &StoredTarget, store: &SharedStore) -> Result<Vec<BackupChange>, Status> {
    let files = |path: &str| -> SharedStore { Arc::new(Prefix::new(store.clone(), path)) };
    let incomplete = |what: &str| {
        Status::failed_precondition(format!(
            "{} lacks {what}: copy all files of the target there, and run the command again",
            stored.target.location
        ))
    };
    if !connection::is_marked(&files(PASSWORD_CHECK)).await? {
        return Err(incomplete("the target's backups"));
    }

    let mut repositories = Vec::from_iter(state.backups.all());
    repositories.retain(|it| it.target == stored.target.name && it.last_good().is_some());

    let mut changes = Vec::new();
    for repository in repositories {
        let own = files(&repository.path);
        if repository.owner == BackupOwner::Cluster {
            let snapshots = stored_snapshots(&own).await?;
            let mut next = repository.clone();
            next.backups.retain(|backup| snapshots.contains(&backup.snapshot));
            changes.push(BackupChange::PutRepository(Box::new(next)));
        } else if !is_complete(stored, repository, own).await? {
            return Err(incomplete(&format!("backups of volume {}", repository.volume)));
        }
    }
    Ok(changes)
}

async fn is_complete(stored: &StoredTarget, repository: &BackupRepository, files: SharedStore) -> Result<bool, Status> {
    // A verification would mark the packs that are yet to be copied as damaged.
    let keys = [(String::new(), repository.upkeep.key_id.clone())].into();
    let read_only = Arc::new(Confined::new(files, keys, Access::ReadOnly, || true));

    let snapshots = repository.good().map(|backup| backup.snapshot.clone()).collect();
    let job = Verify { password: stored.password_of(&repository.path), snapshots, read_data: false };
    match backup::run(job, read_only).await {
        Ok(verified) => Ok(verified.damaged.is_empty()),
        Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Failed) => Err(error.into()),
        Err(_) => Ok(false),
    }
}
