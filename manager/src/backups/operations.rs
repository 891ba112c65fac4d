//! The operations on repositories. Each runs under a claim, and may be cancelled at any point.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::backup::leader_message::Message as ToNode;
use api::backup::{BackupOrder, OrderedVolume, Outcome, RestoreOrder, RunResult, VolumeResult};
use backup::job::{Damage, Prune, Verify};
use backup::{Access, Confined, ErrorKind, SharedStore};
use model::{
    Backup, BackupContent, BackupId, BackupKind, BackupOperation, BackupOwner, BackupRepository, NodeId, RepositoryId,
    RestoreIntent, Timestamp,
};
use tonic::Status;

use super::guard::Guard;
use super::records::{self, DAY, VERIFY_INTERVAL};
use super::repository::{check_snapshot, prepare, stored_snapshots};
use super::restore::{Restore, resume};
use super::session::{RUN_HOURS_MAX, Session};
use super::sources::{Item, Source};
use super::upload::{Overflow, Upload};
use super::{cluster, dump_plan, listing, nodes, repair, replacement, requests, restored_copies, unloaded_dumps};
use crate::error::status::to_status;
use crate::nodes::worker_input::sanitize_line;
use crate::raft::store::{id_source, now};
use crate::state::State;

/// The most that a node may upload in one run.
const RUN_BYTES_MAX: u64 = 16 << 40;
/// Shorter than the operation's limit, so that a node cannot avoid the cleanup by stalling.
const UPLOAD_HOURS_MAX: u64 = RUN_HOURS_MAX - 1;
/// The number of a volume's labels that a restore brings back, and the size limit of each in bytes.
const LABELS_MAX: usize = 16;
const LABEL_BYTES_MAX: usize = 512;

/// Returns the result of an operation on these repositories.
fn outcome(repositories: impl IntoIterator<Item = BackupRepository>, notes: Vec<String>) -> Outcome {
    Outcome { repositories: repositories.into_iter().map(Into::into).collect(), notes }
}

/// Backs up a set of volumes. Either all get a backup, or none.
pub async fn back_up(session: Session, set: Vec<Item>) -> Result<Outcome, Status> {
    let ids = Vec::from_iter(set.iter().map(|item| item.repository));
    let warning = session.attempt(BackupOperation::Backup, &ids, try_back_up(&session, &set, &ids)).await?;
    let notes = Vec::from_iter(warning.map(|warning| format!("The backup is incomplete: {warning}.")));
    Ok(outcome(ids.iter().filter_map(|id| session.repository(*id).ok()).map(|it| it.status()), notes))
}

/// Returns what the node has left out.
pub async fn try_back_up(session: &Session, set: &[Item], ids: &[RepositoryId]) -> Result<Option<String>, Status> {
    let Some(Item { source: first, .. }) = set.first() else { return Ok(None) };
    set.iter().try_for_each(|item| check_source(&session.state(), &item.source))?;
    set.iter().try_for_each(|item| unloaded_dumps::check(&session.state(), item))?;
    let guard = Guard::open(session, &first.policy.target).await?;
    // Snapshots that are older than the last recorded one are never added.
    listing::update_outdated(session, &guard, ids).await?;
    for id in ids {
        cluster::announce(session, *id).await?;
        prepare(session, &guard, *id).await?;
    }

    let id = BackupId::from_random(id_source().map_err(|error| to_status(&error))?.next_id());
    let at = now();
    let order = backup_order(session, &guard, set, id, at)?;
    let sources = Vec::from_iter(set.iter().map(|item| item.source.clone()));
    let is_held = move |state: &State| sources.iter().all(|source| source.is_current(state));
    let upload = begin_upload(session, &guard, ids, first.node).await?;
    let store = confine(session, upload.clone(), ids, Access::Append { max_bytes: RUN_BYTES_MAX }, is_held)?;
    let store = Arc::new(if nodes::is_own(&session.runner, first.node) { store.trusting_names() } else { store });

    let mut checked = BTreeMap::new();
    let run = async {
        let RunResult { volumes: results, warning, .. } =
            nodes::run(session, first.node, ToNode::Backup(order), store).await?;
        for item in set {
            let result = results.iter().find(|it| it.name == item.source.volume).cloned().unwrap_or_default();
            check_snapshot(session, &guard, item.repository, &result.snapshot).await?;
            checked.insert(item.repository, (item, result));
        }
        Ok::<_, Status>(warning)
    };
    let ended = tokio::time::timeout(Duration::from_secs(UPLOAD_HOURS_MAX * 3600), run).await;
    let too_slow = Status::deadline_exceeded(format!("the upload took more than {UPLOAD_HOURS_MAX} hours"));
    let warning = match ended.unwrap_or(Err(too_slow)) {
        Ok(warning) => warning,
        Err(status) => return Err(clean_up(session, &guard, ids, &upload, first, status).await),
    };

    let may_expire = session.state().backups.may_prune(&first.policy.target);
    let record = |repository: &mut BackupRepository| {
        let Some((Item { source, kind, .. }, result)) = checked.get(&repository.id) else { return };
        let VolumeResult { snapshot, files, bytes, added_bytes, labels, .. } = result.clone();
        let grace = Duration::ZERO;
        let backup = Backup {
            id,
            at,
            snapshot,
            kind: *kind,
            content: if result.is_dump { BackupContent::Dump } else { BackupContent::Files },
            files,
            bytes,
            added_bytes,
            is_incomplete: warning.is_some(),
            is_damaged: false,
            grace,
            headroom: result.headroom.and_then(|headroom| headroom.try_into().ok()).unwrap_or_default(),
        };

        records::add(repository, backup, &source.policy, Some(source.identity(result.created_at)), may_expire);
        repository.node = source.node;
        repository.hostname.clone_from(&source.hostname);
        repository.upkeep.labels = bound_labels(labels);
    };
    session.update(ids, record).await?;
    Ok(warning)
}

/// Applies the target's limit to all repositories of `node`, because a worker can invent volumes.
async fn begin_upload(
    session: &Session,
    guard: &Arc<Guard>,
    ids: &[RepositoryId],
    node: NodeId,
) -> Result<Arc<Upload>, Status> {
    let target = &guard.target.target;
    let mut own = Vec::new();
    let mut others = Vec::new();
    for it in session.state().backups.all().filter(|it| it.target == target.name) {
        if ids.contains(&it.id) {
            own.push(it.path.clone());
        } else if it.node == node && it.owner != BackupOwner::Cluster && !it.upkeep.is_inherited {
            others.push(it.path.clone());
        }
    }
    Ok(Arc::new(Upload::begin(guard.clone(), &own, &others, target.node_limit_bytes).await?))
}

/// Deletes the files of a failed run if they block other backups, and returns the error to record. Harmless files stay
/// until the next pruning, so that a large upload can continue.
async fn clean_up(
    session: &Session,
    guard: &Arc<Guard>,
    ids: &[RepositoryId],
    upload: &Upload,
    source: &Source,
    status: Status,
) -> Status {
    let overflow = upload.overflow().await;
    if overflow.is_none() && (upload.is_empty().await || !is_unreadable(session, guard, ids).await) {
        return status;
    }
    if let Err(error) = upload.undo().await {
        tracing::warn!(%error, "failed to delete the files of a failed backup");
    }

    let node = format!("node {} ({})", source.hostname, source.node);
    if overflow == Some(Overflow::NodeLimit) {
        return Status::failed_precondition(format!(
            "{node} has reached its size limit: remove backups or run `orca backup target update --node-limit SIZE {}`",
            source.policy.target
        ));
    }
    Status::new(status.code(), format!("the upload of {node} was discarded: {}", status.message()))
}

/// Returns whether the helper fails on one of the repositories, for example because the index exceeds its memory.
async fn is_unreadable(session: &Session, guard: &Arc<Guard>, ids: &[RepositoryId]) -> bool {
    for id in ids {
        let Ok(repository) = session.repository(*id) else { continue };
        let snapshots = Vec::from_iter(repository.last_good().map(|backup| backup.snapshot.clone()));
        let job = Verify { password: guard.target.password_of(&repository.path), snapshots, read_data: false };
        if backup::run(job, guard.files_of(&repository)).await.is_err_and(|error| error.kind != ErrorKind::Unavailable)
        {
            return true;
        }
    }
    false
}

fn bound_labels(labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    labels.into_iter().filter(|(key, value)| key.len() + value.len() <= LABEL_BYTES_MAX).take(LABELS_MAX).collect()
}

fn check_source(state: &State, source: &Source) -> Result<(), Status> {
    source.policy.to_schedule().validate().map_err(|error| Status::invalid_argument(error.to_string()))?;
    if !source.is_current(state) {
        return Err(Status::failed_precondition(format!(
            "volume {} is no longer available on {}: `orca volume ls --cluster` shows where it is",
            source.volume, source.hostname
        )));
    }
    requests::check_not_moving(state, &source.volume, source.node)
}

pub fn ordered(session: &Session, guard: &Guard, name: &str, repository: &BackupRepository) -> OrderedVolume {
    OrderedVolume {
        name: name.to_owned(),
        repository: repository.path.clone(),
        password: guard.target.password_of(&repository.path).0,
        snapshot: repository.last_good().map(|backup| backup.snapshot.clone()),
        deployer_stack: session.is_deployer.then(|| repository.stack.clone().unwrap_or_default()),
        ..OrderedVolume::default()
    }
}

fn backup_order(
    session: &Session,
    guard: &Guard,
    set: &[Item],
    id: BackupId,
    at: Timestamp,
) -> Result<BackupOrder, Status> {
    let mut volumes = Vec::new();
    for Item { repository, source, kind } in set {
        let repository = session.repository(*repository)?;
        let scheduled_by = source.confined_stack.clone().filter(|_| kind.is_automatic());
        let base = ordered(session, guard, &source.volume, &repository);
        volumes.push(OrderedVolume {
            deployer_stack: base.deployer_stack.clone().or(scheduled_by),
            id: source.id.map(|id| id.to_string()),
            policy: Some(source.policy.clone().into()),
            hook_owner: source.hook_owner.clone(),
            confined_stack: source.commands_confined_to.clone(),
            ..base
        });
    }

    let is_scheduled = set.iter().any(|item| item.kind.is_automatic());
    let kind = set.first().filter(|_| !is_scheduled).map_or(BackupKind::Scheduled, |item| item.kind);
    let tags = vec![format!("orca-backup={id}"), format!("orca-kind={kind}"), format!("orca-time={}", at.0)];
    Ok(BackupOrder { volumes, is_scheduled, unix_seconds: at.unix_seconds(), tags })
}

/// Returns the store for a node: the repositories `ids`, while they are recorded and `is_allowed` holds.
pub fn confine(
    session: &Session,
    target: SharedStore,
    ids: &[RepositoryId],
    access: Access,
    is_allowed: impl Fn(&State) -> bool + Send + Sync + 'static,
) -> Result<Confined, Status> {
    let mut keys = BTreeMap::new();
    for id in ids {
        let repository = session.repository(*id)?;
        keys.insert(repository.path.clone(), repository.upkeep.key_id.clone());
    }

    let ids = ids.to_vec();
    let store = session.runner.store.clone();
    let lasts = move || {
        let state = store.snapshot();
        ids.iter().all(|id| state.backups.repositories.contains_key(id)) && is_allowed(&state)
    };
    Ok(Confined::new(target, keys, access, lasts))
}

/// Repeats a restore that was interrupted.
pub async fn resume_restore(session: Session, intent: RestoreIntent) -> Result<Outcome, Status> {
    let resumed = resume(&session.state(), &intent)?;
    restore(session, resumed, Some(intent)).await
}

/// Writes the volumes, and then binds the slots of lost copies to them. Repeating it completes an interrupted one.
/// The record of `intent` is removed once the node has finished or refused.
pub async fn restore(session: Session, restore: Restore, intent: Option<RestoreIntent>) -> Result<Outcome, Status> {
    let ids = Vec::from_iter(restore.volumes.iter().map(|(_, repository)| repository.id));
    let RunResult { volumes: results, warning, refusal } =
        session.attempt(BackupOperation::Restore, &ids, try_restore(&session, &restore, &ids)).await?;

    let finish = |it: &mut BackupRepository| {
        let own = it.upkeep.restore.take_if(|recorded| Some(&*recorded) == intent.as_ref());
        // No user reads the refusal of a repeated restore.
        if let Some(refusal) = refusal.as_ref().filter(|_| own.is_some() && session.progress.is_none()) {
            records::fail(it, BackupOperation::Restore, refusal, now());
        }
    };
    session.update(&ids, finish).await?;
    if let Some(refusal) = refusal {
        return Err(Status::failed_precondition(refusal));
    }

    unloaded_dumps::check_finished(&session.state(), &restore)?;

    let Restore { volumes, mut notes, .. } = restore;
    notes.extend(warning.map(|warning| format!("The restore is incomplete: {warning}.")));
    for (name, _) in &volumes {
        if let Some(result) = results.iter().find(|it| it.name == *name && !it.replaced.is_empty()) {
            let snapshot = sanitize_line(&result.replaced, 255);
            notes.push(format!("The previous files of volume {name} are in its snapshot {snapshot}."));
        }
    }
    Ok(outcome(volumes.into_iter().map(|(_, repository)| repository), notes))
}

async fn try_restore(session: &Session, restore: &Restore, ids: &[RepositoryId]) -> Result<RunResult, Status> {
    let Some((_, first)) = restore.volumes.first() else { return Ok(RunResult::default()) };
    let guard = Guard::open(session, &first.target).await?;
    let empty = dump_plan::empty_volumes(&session.state(), restore)?;

    let mut volumes = Vec::new();
    for (name, chosen) in &restore.volumes {
        repair::if_possible(session, &guard, chosen).await?;

        // The labels would make a volume with another name part of the project or stack.
        let labels = session.repository(chosen.id)?.upkeep.labels.clone();
        let labels = if *name == chosen.volume { labels } else { BTreeMap::new() };
        volumes.push(OrderedVolume {
            labels,
            is_empty: empty.contains(name),
            must_be_new: restore.unnamed.contains(name),
            paths: restore.paths.clone(),
            ..ordered(session, &guard, name, chosen)
        });
    }
    // An older node then refuses the order, instead of writing the dump as a file.
    volumes.iter_mut().filter(|it| it.is_empty).for_each(|it| it.snapshot = None);

    let node = restore.node;
    let names = Vec::from_iter(volumes.iter().map(|volume| volume.name.clone()));
    let stays = move |state: &State| names.iter().all(|name| state.move_of(name, node).is_none());
    let store = Arc::new(confine(session, guard.clone(), ids, Access::ReadOnly, stays)?);
    let result = nodes::run(session, node, ToNode::Restore(RestoreOrder { volumes }), store).await?;
    if let Some(refusal) = result.refusal.clone() {
        // A user reads the refusal immediately. A rebuild needs the record, for its status and to delay the retry.
        return if restore.is_awaited(&session.state()) {
            Err(Status::failed_precondition(refusal))
        } else {
            Ok(result)
        };
    }

    // They share one entry, because a client stops following a rebuild as soon as the last volume is restored.
    let mut changes = unloaded_dumps::changes(&session.state(), restore, &empty);
    changes.extend(restore.changes());
    changes.extend(restore.omission(&session.state(), result.warning.as_deref()));
    if !session.commit(changes).await? {
        return Err(Status::aborted("the volumes have changed during the restore: run the command again"));
    }
    settle(session, restore, &result.volumes).await?;

    let record = |it: &mut BackupRepository| {
        it.restored_at = now();
        records::clear_failure(it, BackupOperation::Restore);
    };
    session.update(ids, record).await?;
    Ok(result)
}

/// Settles the replacement of the volumes that `restore` has written, with the node's `results`.
pub async fn settle(session: &Session, restore: &Restore, results: &[VolumeResult]) -> Result<(), Status> {
    while !session.commit(restored_copies::after_restore(&session.state(), restore, results)).await? {}
    Ok(())
}

/// Settles the replacement of the volumes in `chosen` in favour of their present files.
pub async fn accept(session: Session, chosen: Vec<BackupRepository>) -> Result<Outcome, Status> {
    let keep_present = |it: &mut BackupRepository| {
        replacement::settle(it);
        unloaded_dumps::clear(it);
    };
    session.update(&Vec::from_iter(chosen.iter().map(|it| it.id)), keep_present).await?;

    let days = replacement::GRACE.as_secs() / DAY.as_secs();
    Ok(outcome(chosen, vec![format!("The earlier scheduled backups stay for at least {days} more days.")]))
}

/// Removes the backups in `chosen`, and asks for pruning.
pub async fn remove(session: Session, chosen: Vec<BackupRepository>) -> Result<Outcome, Status> {
    let ids = Vec::from_iter(chosen.iter().map(|it| it.id));
    let snapshots = BTreeSet::from_iter(chosen.iter().flat_map(|it| &it.backups).map(|it| it.snapshot.clone()));
    let record = |it: &mut BackupRepository| {
        records::remove(it, now(), |backup| snapshots.contains(&backup.snapshot));
        records::prune_by(it, now());
        records::clear_failure(it, BackupOperation::Prune);
    };

    session.update(&ids, record).await?;

    let mut notes = Vec::new();
    for it in &chosen {
        if session.state().backups.is_adopted(it) {
            notes.push(format!("The files in {} stay, because another cluster may use them.", it.path));
        } else if let Err(status) = delete_snapshots(&session, it).await {
            notes.push(format!(
                "The files in {} stay until the next pruning, because {}. Restored managers would list them again.",
                it.path,
                status.message()
            ));
        }
    }
    Ok(outcome(chosen, notes))
}

/// Deletes the snapshots of removed backups, so that neither a rebuild nor restored managers take one for the newest.
async fn delete_snapshots(session: &Session, removed: &BackupRepository) -> Result<(), Status> {
    if !session.state().backups.may_prune(&removed.target) {
        return Err(Status::failed_precondition("pruning of the target is on hold"));
    }

    let files = Guard::open(session, &removed.target).await?.files_of(removed);
    let stored = stored_snapshots(&files).await?;
    for backup in removed.backups.iter().filter(|backup| stored.contains(&backup.snapshot)) {
        files.delete(&format!("snapshots/{}", backup.snapshot)).await?;
    }
    Ok(())
}

/// Verifies the backups of a repository that are not known to be damaged.
pub async fn verify_good(session: Session, id: RepositoryId) -> Result<Outcome, Status> {
    let chosen = session.repository(id)?.public(|backup| !backup.is_damaged);
    verify(session, vec![chosen]).await
}

/// Reads all data of the backups in `chosen`. A failure does not stop the other repositories.
pub async fn verify(session: Session, mut chosen: Vec<BackupRepository>) -> Result<Outcome, Status> {
    let mut failures: Vec<Status> = Vec::new();
    let mut notes = Vec::new();
    for repository in &mut chosen {
        let result = session.attempt(BackupOperation::Verify, &[repository.id], try_verify(&session, repository)).await;
        match result {
            Ok(note) => notes.extend(note),
            Err(status) => failures.push(status),
        }
        repository.backups.iter_mut().for_each(|backup| backup.is_damaged = false);
    }

    let Some(first) = failures.first() else { return Ok(outcome(chosen, notes)) };
    let others = if failures.len() > 1 { "; other volumes have failed too" } else { "" };
    Err(Status::new(first.code(), format!("{}{others}", first.message())))
}

/// Returns a note on what it has repaired.
async fn try_verify(session: &Session, chosen: &BackupRepository) -> Result<Option<String>, Status> {
    let guard = Guard::open(session, &chosen.target).await?;
    let snapshots = Vec::from_iter(chosen.backups.iter().map(|backup| backup.snapshot.clone()));

    session.begin(&chosen.volume, "Verifying");
    let whole = session.repository(chosen.id)?;
    let note = repair::for_verification(session, &guard, &whole).await?;

    let job =
        Verify { password: guard.target.password_of(&chosen.path), snapshots: snapshots.clone(), read_data: true };
    let damaged = backup::run(job, guard.files_of(chosen)).await?.damaged;

    let record = |it: &mut BackupRepository| {
        for snapshot in &snapshots {
            records::set_damaged(it, snapshot, damaged.iter().any(|damage| damage.snapshot == *snapshot));
        }

        if it.good().all(|backup| snapshots.contains(&backup.snapshot)) {
            it.verified_at = now();
            it.upkeep.verify_at = now().plus(VERIFY_INTERVAL);
            records::clear_failure(it, BackupOperation::Verify);
        }
        // In the same entry, so that no interruption can hide the damage.
        if let Some(damage) = damaged.first() {
            records::fail(it, BackupOperation::Verify, &describe(chosen, damage), now());
        }
    };
    session.update(&[chosen.id], record).await?;
    damaged.first().map_or(Ok(note), |damage| Err(Status::data_loss(describe(chosen, damage))))
}

fn describe(repository: &BackupRepository, damage: &Damage) -> String {
    format!(
        "backups of {} in target {} are damaged: {}; `orca backup ls` shows which. Check the target's storage",
        requests::subject(repository),
        repository.target,
        sanitize_line(&damage.reason, 500)
    )
}

/// Deletes the discarded snapshots, and the data that no other snapshot needs.
pub async fn prune(session: Session, id: RepositoryId) -> Result<Outcome, Status> {
    session.attempt(BackupOperation::Prune, &[id], try_prune(&session, id)).await?;
    Ok(Outcome::default())
}

async fn try_prune(session: &Session, id: RepositoryId) -> Result<(), Status> {
    let repository = session.repository(id)?;
    let guard = Guard::open(session, &repository.target).await?;
    if guard.target.target.is_held {
        return Ok(());
    }

    let files = guard.files_of(&repository);
    let keep = Vec::from_iter(records::kept_snapshots(&repository, stored_snapshots(&files).await?));
    let mut damaged = Vec::new();
    if keep.is_empty() {
        delete_repository(session, id, &files).await?;
    } else {
        repair::if_possible(session, &guard, &repository).await?;
        let job = Prune { password: guard.target.password_of(&repository.path), keep };
        damaged = backup::run(job, files).await?.damaged;
        damaged.retain(|damage| repository.good().any(|backup| backup.snapshot == damage.snapshot));
    }

    let record = |it: &mut BackupRepository| {
        records::pruned(it);
        damaged.iter().for_each(|damage| records::set_damaged(it, &damage.snapshot, true));
        if let Some(damage) = damaged.first() {
            records::fail(it, BackupOperation::Verify, &describe(&repository, damage), now());
        }
    };
    session.update(&[id], record).await
}

/// Deletes all files. In this order, a backup can use or recreate whatever an interruption leaves.
async fn delete_repository(session: &Session, id: RepositoryId, files: &SharedStore) -> Result<(), Status> {
    session.update(&[id], |it| it.upkeep.key_id.clear()).await?;

    let mut entries = files.list("").await?;
    let order = ["snapshots/", "index/", "data/", "config", "keys/"];
    entries.sort_by_key(|entry| order.iter().position(|prefix| entry.name.starts_with(prefix)));
    for entry in entries {
        files.delete(&entry.name).await?;
    }
    Ok(())
}
