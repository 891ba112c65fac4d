//! Repairs a repository before an operation uses it, and replaces one that no key opens.

use std::sync::Arc;

use backup::job::{Abandon, Init, Repair, Repaired};
use model::{BackupOperation, BackupRepository};
use tonic::Status;

use super::guard::Guard;
use super::session::Session;
use super::{connection, records, requests};
use crate::nodes::worker_input::sanitize_line;
use crate::raft::store::now;

enum Condition {
    Intact,
    /// Holds a note for the user.
    Repaired(String),
    /// The repository does not exist, or has no intact key.
    Lost,
}

/// Makes sure that there is a repository to write to.
pub async fn for_backup(session: &Session, guard: &Arc<Guard>, repository: &BackupRepository) -> Result<(), Status> {
    match repair(session, guard, repository, false).await? {
        Condition::Intact => Ok(()),
        // The same fault may have damaged data.
        Condition::Repaired(_) => session.update(&[repository.id], |it| it.upkeep.verify_at = now()).await,
        Condition::Lost => {
            record_loss(session, repository).await?;
            create(session, guard, repository).await
        }
    }
}

/// Repairs everything that restic needs besides the data, and returns a note if that was necessary.
pub async fn for_verification(
    session: &Session,
    guard: &Arc<Guard>,
    repository: &BackupRepository,
) -> Result<Option<String>, Status> {
    // The original cluster may be writing packs that are not yet in the index.
    let is_thorough = !session.state().backups.is_read_only(repository);
    match repair(session, guard, repository, is_thorough).await? {
        Condition::Intact => Ok(None),
        Condition::Repaired(note) => Ok(Some(note)),
        Condition::Lost => {
            record_loss(session, repository).await?;
            Err(loss(repository))
        }
    }
}

/// Tries a repair before a restore or pruning, which must also work if the target is full or read-only.
pub async fn if_possible(session: &Session, guard: &Arc<Guard>, repository: &BackupRepository) -> Result<(), Status> {
    match repair(session, guard, repository, false).await {
        Ok(Condition::Lost) => return Err(loss(repository)),
        Ok(_) => {}
        Err(status) => tracing::warn!(error = status.message(), "failed to repair a backup repository"),
    }
    Ok(())
}

fn passwords(guard: &Guard, repository: &BackupRepository) -> Init {
    Init { operator_password: guard.target.password.clone(), password: guard.target.password_of(&repository.path) }
}

async fn repair(
    session: &Session,
    guard: &Arc<Guard>,
    repository: &BackupRepository,
    is_thorough: bool,
) -> Result<Condition, Status> {
    let job = Repair { passwords: passwords(guard, repository), is_thorough };
    let Some(Repaired { key_id, parts }) = backup::run(job, guard.files_of(repository)).await? else {
        return Ok(Condition::Lost);
    };
    session.update(&[repository.id], |it| it.upkeep.key_id.clone_from(&key_id)).await?;
    if parts.is_empty() {
        return Ok(Condition::Intact);
    }

    let parts = sanitize_line(&parts.join(" and "), 200);
    tracing::warn!(path = %repository.path, %parts, "repaired a backup repository");
    let subject = requests::subject(repository);
    Ok(Condition::Repaired(format!("Repaired {parts} of the backups of {subject} in target {}.", repository.target)))
}

async fn create(session: &Session, guard: &Arc<Guard>, repository: &BackupRepository) -> Result<(), Status> {
    session.begin(&repository.volume, "Creating the repository");
    connection::mark_location(&guard.target, guard.clone()).await;

    backup::run(Abandon, guard.files_of(repository)).await?;
    let key_id = backup::run(passwords(guard, repository), guard.files_of(repository)).await?.key_id;
    session.update(&[repository.id], |it| it.upkeep.key_id.clone_from(&key_id)).await
}

async fn record_loss(session: &Session, repository: &BackupRepository) -> Result<(), Status> {
    let record = |it: &mut BackupRepository| {
        if it.last_good().is_some() {
            records::fail(it, BackupOperation::Verify, loss(repository).message(), now());
        }
        for backup in &repository.backups {
            records::set_damaged(it, &backup.snapshot, true);
        }
    };
    session.update(&[repository.id], record).await
}

fn loss(repository: &BackupRepository) -> Status {
    Status::data_loss(format!(
        "backups of {} in target {} are damaged: the repository does not exist, or all its key files are missing or \
         corrupt. Check the target's storage. Later backups use a new repository",
        requests::subject(repository),
        repository.target
    ))
}
