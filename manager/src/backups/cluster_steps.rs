//! Starts the backups of the cluster, and the restores of a rebuild, when they are due.

use api::backup::Outcome;
use model::{BackupKind, BackupOperation, Timestamp};
use tonic::Status;

use super::claims::Claimant;
use super::cluster::save::back_up;
use super::cluster::{awaited_repositories, plan};
use super::restore::Restore;
use super::session::Session;
use super::{operations, records};
use crate::error::status::to_status;
use crate::raft::store::{id_source, now};
use crate::state::backups::BackupChange;

/// Starts the backups of the cluster and the restores that are due. Returns when the next one is.
pub(super) async fn step(session: &Session) -> Result<Option<Timestamp>, Status> {
    let claims = &session.runner.claims;
    let activity = claims.activity();
    let mut ids = id_source().map_err(|error| to_status(&error))?;
    let plan = plan::plan(&session.state(), session.runner.store.node(), &activity, now(), &mut ids);

    // If the queue is full, the end of an operation causes another plan.
    for id in plan.backups {
        let Ok(claim) = claims.claim(Claimant::Cluster, [id].into()) else { break };
        session.spawn(claim, back_up(session.clone(), vec![id], BackupKind::Scheduled));
    }
    for restore in plan.restores {
        let Ok(claim) = claims.claim(Claimant::Rebuild(restore.node), restore.repositories()) else { break };
        session.spawn(claim, restore_lost(session.clone(), restore));
    }

    session.commit(plan.changes).await?;
    Ok(plan.wake_at)
}

async fn restore_lost(session: Session, restore: Restore) -> Result<Outcome, Status> {
    // An operator may have restored or given up a volume during the wait.
    if !restore.repositories().is_subset(&awaited_repositories(&session)) {
        return Ok(Outcome::default());
    }

    let outcome = operations::restore(session, restore, None).await?;
    for note in &outcome.notes {
        tracing::warn!(%note, "restored volumes after a rebuild");
    }
    Ok(outcome)
}

/// Retries the failed restores of a rebuild now. Unless `nodes` is 0, sets how many nodes the cluster gets.
pub(crate) async fn resume(session: &Session, nodes: u32) -> Result<(), Status> {
    if nodes > 0 {
        session.commit(vec![BackupChange::AwaitNodes(nodes)]).await?;
    }
    for id in awaited_repositories(session) {
        session.update(&[id], |it| records::clear_failure(it, BackupOperation::Restore)).await?;
    }
    Ok(())
}
