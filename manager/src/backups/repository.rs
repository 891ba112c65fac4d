//! Prepares a repository for a backup, and checks the snapshots in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use backup::SharedStore;
use backup::job::Verify;
use model::RepositoryId;
use tonic::Status;

use super::guard::{Guard, is_snapshot_id};
use super::records::{self, DAY};
use super::session::Session;
use super::{connection, repair, requests};
use crate::nodes::worker_input::sanitize_line;
use crate::raft::store::now;

/// Makes a repository ready for a backup, and plans the pruning that cleans up if the backup is interrupted.
pub async fn prepare(session: &Session, guard: &Arc<Guard>, id: RepositoryId) -> Result<(), Status> {
    let repository = session.repository(id)?;
    records::check_new_backup(&session.state().backups, &repository).map_err(Status::resource_exhausted)?;

    repair::for_backup(session, guard, &repository).await?;
    connection::refresh(session, &guard.target).await;
    session.update(&[id], |it| records::prune_by(it, now().plus(DAY))).await
}

/// Checks that this run has written `snapshot`, and that the target has everything that it refers to.
pub async fn check_snapshot(
    session: &Session,
    guard: &Arc<Guard>,
    id: RepositoryId,
    snapshot: &str,
) -> Result<(), Status> {
    let repository = session.repository(id)?;
    let subject = requests::subject(&repository);
    if guard.snapshot_in(id).await.as_deref() != Some(snapshot) {
        return Err(Status::data_loss(format!("the node reported a backup of {subject} that it has not written")));
    }

    session.begin(&repository.volume, "Checking");
    let password = guard.target.password_of(&repository.path);
    let job = Verify { password, snapshots: vec![snapshot.to_owned()], read_data: false };
    let damaged = backup::run(job, guard.files_of(&repository)).await?.damaged;
    let Some(damage) = damaged.first() else { return Ok(()) };

    // Earlier backups may share the missing data.
    session.update(&[id], |it| it.upkeep.verify_at = it.verified_at.plus(DAY)).await?;
    Err(Status::data_loss(format!("the new backup of {subject} is incomplete: {}", sanitize_line(&damage.reason, 500))))
}

/// Returns the IDs of the snapshots in a repository.
pub async fn stored_snapshots(files: &SharedStore) -> Result<BTreeSet<String>, Status> {
    let entries = files.list("snapshots").await?;
    let names = entries.iter().filter_map(|entry| entry.name.strip_prefix("snapshots/"));
    Ok(names.filter(|name| is_snapshot_id(name)).map(str::to_owned).collect())
}
