//! Brings the records of restored managers up to date, so that a restore of a volume finds its newest backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::backup::Outcome;
use backup::ErrorKind;
use model::{BackupOperation, BackupRepository, RepositoryId};
use tonic::Status;

use super::cluster::{choice, list_snapshots};
use super::guard::Guard;
use super::records;
use super::session::Session;
use crate::state::State;

/// Updates the records `ids`, which belong to `target`.
pub async fn run(session: Session, target: String, ids: Vec<RepositoryId>) -> Result<Outcome, Status> {
    let work = async { update_outdated(&session, &Guard::open(&session, &target).await?, &ids).await };
    session.attempt(BackupOperation::List, &ids, work).await?;
    Ok(Outcome::default())
}

/// Updates those of the records `ids` that are outdated. The caller must have claimed them.
pub async fn update_outdated(session: &Session, guard: &Arc<Guard>, ids: &[RepositoryId]) -> Result<(), Status> {
    let mut outdated = Vec::from_iter(ids.iter().filter_map(|id| session.repository(*id).ok()));
    outdated.retain(|it| it.upkeep.is_outdated);
    if outdated.is_empty() {
        return Ok(());
    }

    let store: backup::SharedStore = guard.clone();
    let mut stored = BTreeMap::new();
    for repository in outdated.iter_mut().map(Arc::make_mut) {
        match list_snapshots(&guard.target, &store, repository).await {
            // The files may have yet to be copied to the target's new place.
            Ok(snapshots) if snapshots.is_empty() => {}
            Ok(snapshots) => drop(stored.insert(repository.id, snapshots)),
            Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Denied) => return Err(error.into()),
            // Damage must not block the next backup, which repairs it.
            Err(error) => tracing::warn!(%error, path = repository.path, "failed to list the backups of a volume"),
        }
    }

    let mut state = State::clone(&session.state());
    choice::update_records(&mut state, &stored);
    for repository in outdated {
        let Some(found) = state.backups.repositories.get(&repository.id) else { continue };
        let record = |it: &mut BackupRepository| {
            it.backups.clone_from(&found.backups);
            it.replaced_at = found.replaced_at;
            it.upkeep.key_id.clone_from(&repository.upkeep.key_id);
            it.upkeep.is_outdated = false;
            records::clear_failure(it, BackupOperation::List);
        };
        session.update(&[repository.id], record).await?;
    }
    Ok(())
}
