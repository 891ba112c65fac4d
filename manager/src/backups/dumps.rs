//! Restores dumps. Only a running database can load one, so a lost volume comes back in two steps: it is created
//! empty, and the user repeats the restore once its service runs.

use std::sync::Arc;

use api::backup::leader_message::Message as ToNode;
use api::backup::{OrderedVolume, Outcome};
use backup::Access;
use backup::job::ReadDump;
use model::{BackupOperation, BackupRepository, UnloadedDump};
use tokio::sync::mpsc;
use tonic::Status;

use super::dump_plan::Load;
use super::guard::Guard;
use super::restore::Restore;
use super::session::Session;
use super::sources::Item;
use super::{nodes, operations, records, repair, unloaded_dumps};
use crate::raft::store::now;
use crate::state::State;

/// Checks the dump, backs up the `current` data, and then runs the `restore` command.
pub async fn load(session: Session, load: Load, current: Item) -> Result<Outcome, Status> {
    let ids = [load.chosen.id];
    session.attempt(BackupOperation::Restore, &ids, check(&session, &load.chosen)).await?;
    let way_back = save_current(&session, &load, current).await?;

    let loaded = session.attempt(BackupOperation::Restore, &ids, try_load(&session, &load)).await;
    let refusal = loaded.map_err(|status| {
        let advice = format!(
            "The volume gets no backups until a restore succeeds, or until an admin keeps its data as it is with \
             `orca backup accept {}`.",
            load.source.volume
        );
        Status::new(status.code(), format!("{}\n{way_back}\n{advice}", status.message()))
    })?;

    if let Some(refusal) = refusal {
        return Err(Status::failed_precondition(refusal));
    }
    Ok(Outcome { repositories: vec![load.chosen.into()], notes: vec![way_back] })
}

/// Reads the whole dump, so that a damaged one fails the restore before the database changes.
async fn check(session: &Session, chosen: &BackupRepository) -> Result<(), Status> {
    session.begin(&chosen.volume, "Verifying");
    let guard = Guard::open(session, &chosen.target).await?;
    repair::if_possible(session, &guard, chosen).await?;

    let (output, mut parts) = mpsc::channel(1);
    let snapshot = chosen.last_good().map(|backup| backup.snapshot.clone()).unwrap_or_default();
    let job = ReadDump { password: guard.target.password_of(&chosen.path), snapshot, output };
    let discard = async { while parts.recv().await.is_some() {} };

    let (read, ()) = tokio::join!(backup::run(job, guard.files_of(chosen)), discard);
    let explain = |error: backup::Error| {
        backup::Error::new(error.kind, format!("cannot read the dump of volume {}: {error}", chosen.volume))
    };
    Ok(read.map_err(explain)?)
}

/// Dumps the data that `load` replaces, and returns a sentence that says where it is.
async fn save_current(session: &Session, load: &Load, current: Item) -> Result<String, Status> {
    let volume = &load.source.volume;
    let id = current.repository;

    match operations::try_back_up(session, &[current], &[id]).await {
        Ok(_) => {
            let saved = session.repository(id)?.last_good().map(model::Backup::short_id);
            Ok(format!("The previous data of volume {volume} is in the backup {}.", saved.unwrap_or_default()))
        }
        Err(status) if load.accepts_data_loss => {
            Ok(format!("The previous data of volume {volume} was not saved: {}", status.message()))
        }
        Err(status) => Err(Status::failed_precondition(format!(
            "nothing was restored, because the present data could not be saved first: {}\nIf the service is running \
             and you do not need that data, add --accept-data-loss.",
            status.message()
        ))),
    }
}

/// Returns the refusal of the node, if it has not started the command.
async fn try_load(session: &Session, load: &Load) -> Result<Option<String>, Status> {
    let Load { chosen, source, .. } = load;
    let guard = Guard::open(session, &chosen.target).await?;
    let order = OrderedVolume {
        id: source.id.map(|id| id.to_string()),
        policy: Some(source.policy.clone().into()),
        hook_owner: source.hook_owner.clone(),
        confined_stack: source.commands_confined_to.clone(),
        ..operations::ordered(session, &guard, &source.volume, chosen)
    };

    // An interruption can leave a part of the data, whose dump must not pass for a backup.
    let ids = [chosen.id];
    let earlier = session.repository(chosen.id)?.upkeep.unloaded;
    let dump = chosen.last_good().map(|backup| UnloadedDump { backup: backup.id, node: source.node });
    session.update(&ids, |it| it.upkeep.unloaded = dump).await?;

    let held = source.clone();
    let is_held = move |state: &State| held.is_current(state);
    let store = Arc::new(operations::confine(session, guard, &ids, Access::ReadOnly, is_held)?);
    let result = nodes::run(session, source.node, ToNode::Load(order), store).await?;
    if result.refusal.is_some() {
        session.update(&ids, |it| it.upkeep.unloaded = earlier).await?;
        return Ok(result.refusal);
    }

    let awaited = Vec::from_iter(unloaded_dumps::awaited_by(&session.state(), source).map(|it| it.id));
    session.update(&awaited, unloaded_dumps::clear).await?;
    let restore = Restore::new(source.node, vec![(source.volume.clone(), chosen.clone())]);
    operations::settle(session, &restore, &[]).await?;

    let record = |it: &mut BackupRepository| {
        it.restored_at = now();
        records::clear_failure(it, BackupOperation::Restore);
    };
    session.update(&ids, record).await.map(|()| None)
}
