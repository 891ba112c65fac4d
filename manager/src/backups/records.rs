//! How results change the record of a repository, and which backups expire. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{
    Backup, BackupFailure, BackupHooks, BackupId, BackupKind, BackupOperation, BackupOwner, BackupPolicy,
    BackupRepository, DEFAULT_MAX_PAUSE, RepositoryId, RepositoryUpkeep, RestoreIntent, Retention, Timestamp, VolumeId,
};

use super::replacement::{self, GRACE, start_grace};
use super::sources::Source;
use crate::nodes::worker_input::sanitize_line;
use crate::state::State;
use crate::state::backups::Backups;

pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);
/// The time between two verifications, each of which downloads the repository.
pub(super) const VERIFY_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);

const BACKUPS_MAX: usize = 2500;
/// The limit for one stack, or for the other volumes of one node.
const TENANT_REPOSITORIES_MAX: usize = BackupRepository::MAX_PER_TENANT;
const TENANT_BACKUPS_MAX: usize = 50_000;
const REPOSITORIES_MAX: usize = BackupRepository::MAX;
/// Beyond this number, the oldest discarded snapshots are forgotten, and stay in the target.
const DISCARDED_MAX: usize = BACKUPS_MAX;
const ERROR_MAX: usize = 1200;
/// The start of the failure that reports a bucket with old versions.
pub(super) const OLD_VERSIONS: &str = "the bucket keeps old versions of deleted files, so pruning frees no space";

/// Creates the record of a repository for `source`.
///
/// Its path is `CLUSTER/volumes/VOLUME/COPY-SUFFIX`. The random suffix keeps managers that have lost a record from
/// taking over the files of that repository.
pub fn new_repository(state: &State, source: &Source, id: RepositoryId) -> BackupRepository {
    let owner = source.owner();
    let copy = match &owner {
        BackupOwner::Node(_) => source.hostname.clone(),
        owner => owner.to_string(),
    };
    let cluster = state.cluster.as_ref().map(|cluster| cluster.id.to_string()).unwrap_or_default();

    BackupRepository {
        id,
        version: 0,
        target: source.policy.target.clone(),
        path: format!("{cluster}/volumes/{}/{}-{id:.8}", path_part(&source.volume), path_part(&copy)),
        volume: source.volume.clone(),
        owner,
        stack: source.stack.clone(),
        node: source.node,
        hostname: source.hostname.clone(),
        services: BTreeSet::new(),
        backups: Vec::new(),
        failures: Vec::new(),
        due_at: Timestamp::NEVER,
        verified_at: Timestamp::NEVER,
        restored_at: Timestamp::NEVER,
        replaced_at: Timestamp::NEVER,
        upkeep: RepositoryUpkeep::default(),
    }
}

/// Returns the ID of the cluster that created the repository of a volume.
pub(super) fn creator(repository: &BackupRepository) -> &str {
    repository.path.split('/').next().unwrap_or_default()
}

/// Turns a name that a worker may have chosen into one component of a path.
fn path_part(name: &str) -> String {
    let is_safe = |at: usize, c: char| c.is_ascii_alphanumeric() || at > 0 && "-_.".contains(c);
    name.char_indices().take(128).map(|(at, c)| if is_safe(at, c) { c } else { '_' }).collect()
}

fn of_tenant<'a>(backups: &'a Backups, one: &'a BackupRepository) -> impl Iterator<Item = &'a BackupRepository> {
    backups.all().filter(move |other| other.stack == one.stack && (one.stack.is_some() || other.node == one.node))
}

/// Checks that the state has room for `new`.
///
/// # Errors
/// Returns a message for the operator.
pub fn check_new_repository(backups: &Backups, new: &BackupRepository) -> Result<(), String> {
    if backups.repositories.len() < REPOSITORIES_MAX && of_tenant(backups, new).count() < TENANT_REPOSITORIES_MAX {
        return Ok(());
    }
    Err(format!(
        "cannot back up volume {}: a stack or node can have backups of {TENANT_REPOSITORIES_MAX} volumes, and the \
         cluster of {REPOSITORIES_MAX}; remove those of former volumes with \
         `orca backup rm --all --force --volume NAME`",
        new.volume
    ))
}

/// Checks that the state has room for another backup in `repository`.
///
/// # Errors
/// Returns a message for the operator.
pub fn check_new_backup(backups: &Backups, repository: &BackupRepository) -> Result<(), String> {
    let total: usize = of_tenant(backups, repository).map(|it| it.backups.len()).sum();
    if repository.backups.len() < BACKUPS_MAX && total < TENANT_BACKUPS_MAX {
        return Ok(());
    }
    Err(format!(
        "a volume can have {BACKUPS_MAX} backups, and a stack or node {TENANT_BACKUPS_MAX}; remove some with \
         `orca backup rm BACKUP`, and check that pruning of target {} is not on hold",
        repository.target
    ))
}

/// Returns whether adopting `found` leaves half of each limit for new backups.
pub(super) fn has_room_to_adopt(backups: &Backups, found: &BackupRepository) -> bool {
    let counts = Vec::from_iter(of_tenant(backups, found).chain([found]).map(|it| it.backups.len()));
    backups.repositories.len() < REPOSITORIES_MAX / 2
        && counts.len() <= TENANT_REPOSITORIES_MAX / 2
        && counts.iter().sum::<usize>() <= TENANT_BACKUPS_MAX / 2
}

/// Records a failed attempt.
pub fn fail(repository: &mut BackupRepository, operation: BackupOperation, error: &str, now: Timestamp) {
    let count = repository.failure(operation).map_or(1, |last| last.count.saturating_add(1));
    clear_failure(repository, operation);
    repository.failures.push(BackupFailure { operation, at: now, count, error: sanitize_line(error, ERROR_MAX) });
}

/// Returns whether `failure` only reports a bucket with old versions. Pruning neither ends that nor waits for it.
pub(super) fn reports_old_versions(failure: &BackupFailure) -> bool {
    failure.error.starts_with(OLD_VERSIONS)
}

/// Forgets that `operation` has failed.
pub fn clear_failure(repository: &mut BackupRepository, operation: BackupOperation) {
    repository.failures.retain(|failure| failure.operation != operation);
}

/// Replaces the unfinished restore, if there is one. Earlier failures do not count towards the attempts of `intent`.
pub fn order_restore(repository: &mut BackupRepository, intent: Option<RestoreIntent>) {
    if intent.is_some() {
        clear_failure(repository, BackupOperation::Restore);
    }
    repository.upkeep.restore = intent;
}

/// Asks for pruning at `at`, or earlier.
pub fn prune_by(repository: &mut BackupRepository, at: Timestamp) {
    let planned = &mut repository.upkeep.prune_at;
    if !planned.is_set() || at < *planned {
        *planned = at;
    }
}

/// Lets pruning delete `snapshot`. A new snapshot is discarded before it is written, until [`add`] records it.
pub fn discard(repository: &mut BackupRepository, snapshot: String, now: Timestamp) {
    let discarded = &mut repository.upkeep.discarded;
    if discarded.len() >= DISCARDED_MAX {
        discarded.remove(0);
    }
    discarded.push(snapshot);
    prune_by(repository, now.plus(DAY));
}

/// Removes the backups that `is_removed` accepts.
pub fn remove(repository: &mut BackupRepository, now: Timestamp, is_removed: impl Fn(&Backup) -> bool) {
    let removed = Vec::from_iter(repository.backups.extract_if(.., |backup| is_removed(backup)));
    for backup in removed {
        repository.upkeep.rejected.retain(|id| *id != backup.id);
        discard(repository, backup.snapshot, now);
    }

    if repository.last_before_replacement().is_none() {
        repository.replaced_at = Timestamp::NEVER;
    }
}

/// Returns what pruning keeps, given the `stored` snapshots. Managers that were restored from an older state do not
/// know the newest backups, so unknown snapshots stay.
pub fn kept_snapshots(repository: &BackupRepository, mut stored: BTreeSet<String>) -> BTreeSet<String> {
    stored.retain(|snapshot| !repository.upkeep.discarded.contains(snapshot));
    stored.extend(repository.backups.iter().map(|backup| backup.snapshot.clone()));
    stored
}

/// Records that the discarded snapshots are gone.
pub fn pruned(repository: &mut BackupRepository) {
    repository.upkeep.discarded.clear();
    repository.upkeep.prune_at = Timestamp::NEVER;
    repository.failures.retain(|it| it.operation != BackupOperation::Prune || reports_old_versions(it));
}

/// Records a good backup. If it is automatic and `may_expire` is set, the backups that `policy` does not keep expire.
pub fn add(
    repository: &mut BackupRepository,
    backup: Backup,
    policy: &BackupPolicy,
    volume_id: Option<VolumeId>,
    may_expire: bool,
) {
    let now = backup.at;
    clear_failure(repository, BackupOperation::Backup);
    repository.upkeep.discarded.retain(|snapshot| *snapshot != backup.snapshot);
    if !repository.upkeep.verify_at.is_set() {
        repository.upkeep.verify_at = now.plus(DAY);
    }

    let has_new_identity = repository.upkeep.volume_id != volume_id;
    replacement::notice(repository, &backup, policy, volume_id);
    if !backup.kind.is_automatic() {
        repository.backups.push(backup);
        return;
    }

    let policy = BackupPolicy { hooks: BackupHooks::default(), max_pause: DEFAULT_MAX_PAUSE, ..policy.clone() };
    let is_changed = repository.upkeep.policy.as_ref() != Some(&policy) || has_new_identity;
    update_grace(repository, &backup, is_changed);
    repository.backups.push(backup);

    if may_expire {
        let mut kept = retained(repository, &policy);
        kept.extend(repository.good().filter(|it| repository.precedes_replacement(it)).map(|it| it.id));
        remove(repository, now, |it| it.kind.is_automatic() && it.grace.is_zero() && !kept.contains(&it.id));
    }
    repository.upkeep.policy = Some(policy);
}

/// Returns the good backups that a policy has made, newest first.
pub(super) fn automatic(repository: &BackupRepository) -> impl Iterator<Item = &Backup> {
    repository.good().rev().filter(|backup| backup.kind.is_automatic())
}

/// Starts a grace period for the present backups if `next` breaks with them, and otherwise counts it down. A date would
/// not survive a jump of the clock.
fn update_grace(repository: &mut BackupRepository, next: &Backup, is_changed: bool) {
    let Some(last) = automatic(repository).next().cloned() else { return };
    let has_jumped = next.at < last.at || next.at.since(repository.due_at) > DAY;
    if !has_jumped {
        let elapsed = next.at.since(last.at);
        repository.backups.iter_mut().for_each(|backup| backup.grace = backup.grace.saturating_sub(elapsed));
    }

    let has_shrunk = next.bytes < last.bytes / 2;
    if (is_changed || has_jumped || has_shrunk)
        && let Some(former) = &repository.upkeep.policy
    {
        let kept = retained(repository, former);
        start_grace(repository, &kept);
    }
}

/// Returns the automatic backups that `policy` keeps. The present time plays no part.
fn retained(repository: &BackupRepository, policy: &BackupPolicy) -> BTreeSet<BackupId> {
    let newest_first = Vec::from_iter(automatic(repository));
    let Ok(timetable) = policy.to_schedule().timetable() else { return newest_first.iter().map(|it| it.id).collect() };
    let Retention { last, hourly, daily, weekly, monthly, yearly } = policy.keep;

    let scheduled = newest_first.iter().filter(|it| it.kind == BackupKind::Scheduled).take(last as usize);
    let mut kept = BTreeSet::from_iter(scheduled.chain(newest_first.first()).map(|it| it.id));

    let mut rules = [hourly, daily, weekly, monthly, yearly].map(|count| (count as usize, BTreeSet::new()));
    for backup in newest_first {
        for ((count, seen), period) in rules.iter_mut().zip(timetable.periods(backup.at)) {
            if seen.len() < *count && seen.insert(period) {
                kept.insert(backup.id);
            }
        }
    }
    kept
}

/// Records whether a snapshot is damaged. A damaged one stays for a while, because restic can restore parts of it.
pub fn set_damaged(repository: &mut BackupRepository, snapshot: &str, is_damaged: bool) {
    for backup in repository.backups.iter_mut().filter(|backup| backup.snapshot == snapshot) {
        if is_damaged && !backup.is_damaged {
            backup.grace = GRACE;
        }
        backup.is_damaged = is_damaged;
    }
}
