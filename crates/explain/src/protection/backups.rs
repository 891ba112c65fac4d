//! Judges backups and their targets. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use docker_types::convert::human;
use model::duration::format_duration;
use model::{
    AlertKind, Backup, BackupContent, BackupFailure, BackupHeadroom, BackupKind, BackupOperation, BackupOwner,
    BackupPolicy, BackupRepository, BackupTarget, Timestamp,
};

use crate::causes;
use crate::finding::Severity::{self, Critical, Warning};
use crate::finding::{Finding, Target};
use crate::names::list;
use crate::snapshot::Snapshot;
use crate::text::{ago, backup_subject, operation_noun, utc};

/// How long pruning may be on hold before it is reported.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the findings about all backups and targets.
pub fn findings(snapshot: &Snapshot) -> Vec<Finding<'_>> {
    let now = snapshot.now;
    let mut found = Vec::from_iter(limit(snapshot));
    found.extend(snapshot.repositories().filter_map(|it| repository(snapshot, it)));
    found.extend(snapshot.repositories().filter_map(|it| replacement(it, now)));
    found.extend(snapshot.repositories().filter_map(old_versions));
    found.extend(snapshot.backup_targets.values().filter_map(|it| hold(it, now)));

    found.extend(failing_targets(snapshot).into_iter().map(|(name, affected)| storage(name, &affected, now)));
    found
}

/// Returns the word that says whether `backup` can bring data back, which is `ok` only if it can.
pub fn backup_status(repository: &BackupRepository, backup: &Backup) -> &'static str {
    // A node's error proves no damage, so only a verification settles it.
    let doubt = repository.failure(BackupOperation::Restore).filter(|it| it.at > repository.verified_at);
    if backup.is_damaged {
        "damaged"
    } else if backup.is_incomplete {
        "incomplete"
    } else if repository.replaced_at.is_set()
        && !repository.precedes_replacement(backup)
        && backup.kind != BackupKind::BeforeRestore
    {
        "replaced"
    } else if is_empty(repository, backup) {
        "empty"
    } else if backup.kind == BackupKind::BeforeRestore {
        "before restore"
    } else if doubt.is_some_and(|failure| backup.at <= failure.at) {
        "unverified"
    } else {
        "ok"
    }
}

/// Returns whether `backup` is of a volume that had no files.
pub(super) fn is_empty(repository: &BackupRepository, backup: &Backup) -> bool {
    repository.owner != BackupOwner::Cluster && backup.content == BackupContent::Files && backup.files == 0
}

/// Describes everything that is wrong with the backups in `repository`.
pub fn backup_problems(repository: &BackupRepository, now: Timestamp) -> Vec<String> {
    let mut lines = faults(repository, now);
    lines.extend(replacement(repository, now).into_iter().flat_map(|it| it.notes));
    lines
}

fn faults(repository: &BackupRepository, now: Timestamp) -> Vec<String> {
    let mut lines = Vec::new();
    for BackupFailure { operation, at, count, error } in &repository.failures {
        let series = if *count > 1 { format!(" ({count} times in a row)") } else { String::new() };
        lines.push(format!("The {} failed {}{series}: {error}.", operation_noun(*operation), ago(*at, now)));
    }

    if repository.is_overdue(now) {
        lines.push(format!("A backup was due {}.", ago(repository.due_at, now)));
    }
    if repository.last_good().is_some_and(|backup| backup.is_incomplete) {
        lines.push("The last backup lacks files or attributes.".into());
    }
    if repository.last_good().is_some_and(|backup| is_empty(repository, backup)) {
        lines.push(format!(
            "The last backup has no files. Check the volume's path in the container, and `exclude`. Once the volume \
             has files, run `orca backup create --target {} {}`.",
            repository.target, repository.volume
        ));
    }

    lines.extend(describe_growth(repository));
    if repository.failure(BackupOperation::Verify).is_none() && repository.backups.iter().any(|it| it.is_damaged) {
        lines.push(
            "Some backups are damaged: `orca backup ls` shows them, and `orca backup rm BACKUP` removes them.".into(),
        );
    }
    lines
}

/// Says which limits the last backup came close to, and what to do. Returns `None` once a backup has failed, because
/// its error says more.
fn describe_growth(repository: &BackupRepository) -> Option<String> {
    if !repository.due_at.is_set() || repository.failure(BackupOperation::Backup).is_some() {
        return None;
    }

    let BackupHeadroom { pause, max_pause, copy_bytes, spare_bytes } = repository.last_good()?.headroom;
    let mut sentences = Vec::new();
    if pause > max_pause / 2 {
        let rounded = Duration::new(pause.as_secs(), pause.subsec_millis() * 1_000_000);
        sentences.push(format!(
            "The last backup paused the service for {}, and backups fail at {} (max_pause).",
            format_duration(rounded),
            format_duration(max_pause),
        ));
    }

    // Growth takes space in the volume and in its copy, so this is a growth of a quarter.
    if spare_bytes < copy_bytes / 2 {
        sentences.push(format!(
            "The last backup needed a shadow copy of {}, and backups fail once the node's disk holds another {}.",
            human::total_size(copy_bytes),
            human::total_size(spare_bytes),
        ));
    }

    (!sentences.is_empty()).then(|| format!("{} To prevent that, {}.", sentences.join(" "), BackupPolicy::REMEDIES))
}

/// Describes the last good backup in `repository`.
pub(super) fn describe_last(snapshot: &Snapshot, repository: &BackupRepository) -> String {
    let subject = format!("backup of {} in target {}", backup_subject(repository), repository.target);

    // After a rebuild, the earlier backups of a copy are in the repository of the lost cluster.
    let of_copy = snapshot.repositories().filter(|it| {
        (&it.volume, &it.owner, &it.target, &it.stack)
            == (&repository.volume, &repository.owner, &repository.target, &repository.stack)
    });
    let inherited = || of_copy.filter_map(BackupRepository::last_good).max_by_key(|backup| backup.at);
    match repository.last_good().or_else(inherited) {
        Some(last) => format!("The last good {subject} was made {} ({}).", ago(last.at, snapshot.now), utc(last.at)),
        None => format!("There is no good {subject}."),
    }
}

/// Returns the targets that are failing, each with the affected repositories.
pub fn failing_targets(snapshot: &Snapshot) -> BTreeMap<&str, Vec<&BackupRepository>> {
    let mut succeeded = BTreeMap::<&str, Option<Timestamp>>::new();
    for it in snapshot.repositories() {
        let newest = succeeded.entry(&it.target).or_default();
        *newest = it.last_good().map(|backup| backup.at).max(*newest);
    }

    let mut failing = BTreeMap::<&str, Vec<&BackupRepository>>::new();
    for it in snapshot.repositories() {
        // Nothing retries a backup without a schedule, so only other backups can show that the target works again.
        let newest = succeeded.get(it.target.as_str()).copied().flatten();
        let is_outdated = |failure: &BackupFailure| {
            failure.operation == BackupOperation::Backup && !it.due_at.is_set() && newest > Some(failure.at)
        };
        if it.failures.iter().any(|failure| is_shared(failure) && !is_outdated(failure)) {
            failing.entry(&it.target).or_default().push(it);
        }
    }
    failing
}

/// Returns whether a failure is reported for the target instead of the volume.
pub fn is_shared(failure: &BackupFailure) -> bool {
    failure.operation != BackupOperation::Restore && causes::of_backup(&failure.error).is_shared
}

/// Returns whether a failure only says that the target keeps deleted files.
pub fn reports_old_versions(failure: &BackupFailure) -> bool {
    failure.operation == BackupOperation::Prune && causes::of_backup(&failure.error).text == causes::OLD_VERSIONS
}

fn backup_finding(severity: Severity, target: Target<'_>, title: String, notes: Vec<String>) -> Finding<'_> {
    Finding { kind: AlertKind::Backup, severity, target, title, notes }
}

/// Reports the problems of a repository that its target does not explain.
fn repository<'a>(snapshot: &Snapshot, repository: &'a BackupRepository) -> Option<Finding<'a>> {
    let now = snapshot.now;
    let subject = || backup_subject(repository);
    let (severity, title) = if repository.backups.iter().any(|backup| backup.is_damaged) {
        (Critical, format!("Backups of {} are damaged", subject()))
    } else if repository.is_overdue(now) && !repository.failure(BackupOperation::Backup).is_some_and(is_shared) {
        (Critical, format!("The backup of {} is overdue", subject()))
    } else if let Some(failure) = repository.failures.iter().find(|it| !is_shared(it) && !reports_old_versions(it)) {
        (Warning, format!("The {} of {} failed", operation_noun(failure.operation), subject()))
    } else if repository.last_good()?.is_incomplete {
        (Warning, format!("The last backup of {} lacks files or attributes", subject()))
    } else if is_empty(repository, repository.last_good()?)
        && repository.due_at.is_set()
        && !repository.replaced_at.is_set()
    {
        (Warning, format!("The last backup of {} has no files", subject()))
    } else {
        describe_growth(repository)?;
        (Warning, format!("Backups of {} will fail if it keeps growing", subject()))
    };

    let is_at_limit = repository.failures.iter().any(|it| causes::of_backup(&it.error).text == causes::NODE_LIMIT);
    let title = if is_at_limit { format!("{title}: node {} is at its size limit", repository.hostname) } else { title };
    let notes = [vec![describe_last(snapshot, repository)], faults(repository, now)].concat();
    Some(backup_finding(severity, Target::Repository(repository), title, notes))
}

/// Reports a volume that may have lost its data, until a user restores it or accepts that.
fn replacement(repository: &BackupRepository, now: Timestamp) -> Option<Finding<'_>> {
    let earlier = repository.last_before_replacement()?;
    let BackupRepository { volume, target, owner, .. } = repository;
    let notes = vec![
        format!(
            "A backup {} found the volume replaced or much smaller. The last one before that was made {}, and has {}.",
            ago(repository.replaced_at, now),
            ago(earlier.at, now),
            human::total_size(earlier.bytes),
        ),
        format!("To get that data back, run `orca backup restore --backup {} {volume}`.", earlier.short_id()),
        format!("If the change was intended, run `orca backup accept --target {target} --copy {owner} {volume}`."),
    ];

    let title = format!("The data of {} may be gone", backup_subject(repository));
    Some(backup_finding(Critical, Target::Replacement(repository), title, notes))
}

fn storage<'a>(name: &'a str, affected: &[&BackupRepository], now: Timestamp) -> Finding<'a> {
    let last = affected.iter().flat_map(|it| &it.failures).filter(|it| is_shared(it)).max_by_key(|it| it.at);
    let mut notes =
        Vec::from_iter(last.map(|it| format!("The last {} failed: {}.", operation_noun(it.operation), it.error)));
    notes.push(format!("This affects {}.", list(affected.iter().copied().map(backup_subject).collect())));

    let severity = if affected.iter().any(|it| it.is_overdue(now)) { Critical } else { Warning };
    backup_finding(severity, Target::Storage(name), format!("Backup target {name} is failing"), notes)
}

fn old_versions(repository: &BackupRepository) -> Option<Finding<'_>> {
    let failure = repository.failures.iter().find(|it| reports_old_versions(it))?;
    let name = &repository.target;
    let notes = vec![
        format!("The target grows without limit, because {}.", failure.error),
        format!("To check again, run `orca backup create --cluster --target {name}`."),
    ];
    Some(backup_finding(Warning, Target::OldVersions(name), format!("Backup target {name} never frees space"), notes))
}

pub(super) fn hold(target: &BackupTarget, now: Timestamp) -> Option<Finding<'_>> {
    if !target.is_held || now.since(target.held_at.max(target.created_at)) <= HOLD_MAX {
        return None;
    }

    let name = &target.name;
    let title = format!("Pruning of backup target {name} is still on hold");
    let advice = format!("The target grows until you run `orca backup target confirm {name}`.");
    Some(backup_finding(Warning, Target::Hold(name), title, vec![advice]))
}

/// Reports where no repository can be added. A volume without one has no record of its failures.
fn limit(snapshot: &Snapshot) -> Option<Finding<'_>> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut full = BTreeSet::new();
    for it in snapshot.repositories() {
        let count = counts.entry(it.stack.as_ref().ok_or(it.node)).or_default();
        *count += 1;
        if *count == BackupRepository::MAX_PER_TENANT {
            full.insert(
                it.stack.as_ref().map_or_else(|| format!("node {}", it.hostname), |name| format!("stack {name}")),
            );
        }
    }
    full.extend((counts.values().sum::<usize>() >= BackupRepository::MAX).then(|| "the cluster".to_owned()));
    if full.is_empty() {
        return None;
    }

    let notes = vec![
        format!("The number of volumes with backups has reached its limit for {}.", list(full)),
        "Remove the backups of former volumes with `orca backup rm --all --force --volume NAME`.".into(),
    ];
    Some(backup_finding(Critical, Target::BackupLimit, "Further volumes are not backed up".into(), notes))
}
