//! The rules for backups and standby copies. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{AlertKind, BackupFailure, BackupOperation, BackupRepository, BackupTarget, Standby, Timestamp};

use super::Severity::{self, Critical, Warning};
use super::{Finding, Target};
use crate::causes;
use crate::names::list;
use crate::snapshot::Snapshot;
use crate::text::{backup_subject, operation_noun};
use crate::why::utc;

/// How long pruning may be on hold before it is reported.
const HOLD_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long a failover is reported.
const FAILOVER_WARNING: Duration = Duration::from_secs(24 * 3600);

/// Returns the findings about backups and standby copies.
pub fn all(snapshot: &Snapshot) -> Vec<Finding<'_>> {
    let now = snapshot.now;
    let mut found = Vec::from_iter(limit(snapshot));
    found.extend(snapshot.repositories().filter_map(|it| repository(it, now).or_else(|| super::growth::finding(it))));
    found.extend(snapshot.repositories().filter_map(old_versions));
    found.extend(snapshot.backup_targets.values().filter_map(|it| hold(it, now)));
    found.extend(snapshot.standbys().flat_map(|it| [standby(it, now), failover(it, now)]).flatten());

    found.extend(failing_targets(snapshot).into_iter().map(|(name, affected)| storage(name, &affected, now)));
    found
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
fn repository(repository: &BackupRepository, now: Timestamp) -> Option<Finding<'_>> {
    let subject = || backup_subject(repository);
    let (severity, title) = if repository.backups.iter().any(|backup| backup.is_damaged) {
        (Critical, format!("Backups of {} are damaged", subject()))
    } else if repository.is_overdue(now) && !repository.failure(BackupOperation::Backup).is_some_and(is_shared) {
        (Critical, format!("The backup of {} is overdue", subject()))
    } else if let Some(failure) = repository.failures.iter().find(|it| !is_shared(it) && !reports_old_versions(it)) {
        (Warning, format!("The {} of {} failed", operation_noun(failure.operation), subject()))
    } else if repository.last_good()?.is_incomplete {
        (Warning, format!("The last backup of {} lacks files or attributes", subject()))
    } else {
        return None;
    };

    let is_at_limit = repository.failures.iter().any(|it| causes::of_backup(&it.error).text == causes::NODE_LIMIT);
    let title = if is_at_limit { format!("{title}: node {} is at its size limit", repository.hostname) } else { title };
    Some(backup_finding(severity, Target::Repository(repository), title, Vec::new()))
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

fn hold(target: &BackupTarget, now: Timestamp) -> Option<Finding<'_>> {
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

/// Reports a failover that waits, and a standby copy that is stale or has an error.
pub fn standby(standby: &Standby, now: Timestamp) -> Option<Finding<'_>> {
    let names = standby.names();
    let (severity, title) = if !standby.waiting.is_empty() {
        (Critical, format!("The failover of volume {names} is waiting"))
    } else if standby.is_stale(now) {
        let state = if standby.newest().is_some() { "stale" } else { "incomplete" };
        (Warning, format!("The standby copy of volume {names} is {state}"))
    } else {
        (Warning, standby.error().map(|_| format!("The standby of volume {names} needs attention"))?)
    };
    Some(Finding { kind: AlertKind::Standby, severity, target: Target::Standby(standby), title, notes: Vec::new() })
}

fn failover(standby: &Standby, now: Timestamp) -> Option<Finding<'_>> {
    let last = standby.last_failover.as_ref().filter(|it| now.since(it.at) < FAILOVER_WARNING)?;
    let end = if last.lost_at.is_set() { last.lost_at } else { last.at };
    // Times are shown in whole seconds, and the end is an upper bound.
    let end = end.plus(Duration::from_nanos(999_999_999));
    let seconds = end.unix_seconds().saturating_sub(last.as_of.unix_seconds()).max(0);

    Some(Finding {
        kind: AlertKind::Standby,
        severity: Warning,
        target: Target::Failover(standby),
        title: format!("Volume {} failed over to {}", standby.names(), last.to),
        notes: vec![format!("The volume lacks the writes between {} and {} ({seconds} s).", utc(last.as_of), utc(end))],
    })
}

#[cfg(test)]
mod tests {
    use model::{
        Backup, BackupContent, BackupId, BackupKind, BackupOwner, FailoverRecord, MoveId, Node, NodeId, NodeState,
        RepositoryId, StandbyCopy, StandbyId,
    };

    use super::*;
    use crate::alerts;
    use crate::test_fixture::node;

    const START: Timestamp = Timestamp(1_000_000_000);
    const SOURCE: NodeId = NodeId::from_random(1);

    fn record(number: u128, error: Option<&str>) -> BackupRepository {
        let failure = |error: &str| BackupFailure {
            operation: BackupOperation::Backup,
            at: START,
            count: 1,
            error: error.into(),
        };
        let backup = Backup {
            id: BackupId::from_random(1),
            at: START,
            snapshot: String::new(),
            kind: BackupKind::Scheduled,
            content: BackupContent::Files,
            files: 1,
            bytes: 1,
            added_bytes: 1,
            is_damaged: false,
            is_incomplete: false,
            headroom: model::BackupHeadroom::default(),
            grace: Duration::ZERO,
        };

        BackupRepository {
            id: RepositoryId::from_random(number),
            version: 1,
            target: "nas".into(),
            path: String::new(),
            volume: format!("v{number}"),
            owner: BackupOwner::Node(SOURCE),
            stack: None,
            node: SOURCE,
            hostname: "n1".into(),
            services: BTreeSet::new(),
            backups: vec![backup],
            failures: Vec::from_iter(error.map(failure)),
            due_at: START,
            verified_at: START,
            restored_at: START,
            replaced_at: Timestamp::NEVER,
            upkeep: Default::default(),
        }
    }

    fn cluster(volumes: u128, error: Option<&str>) -> Snapshot {
        let mut snapshot = Snapshot { now: START, ..Snapshot::default() };
        (1..=volumes).for_each(|number| snapshot.state.put_repository(record(number, error)));
        snapshot
    }

    fn copied() -> Standby {
        let id = StandbyId::from_random(1);
        let mut copy = StandbyCopy::new(id, NodeId::from_random(2));
        copy.report.as_of = START;
        copy.report.volumes.insert("v1".into());
        Standby { copies: vec![copy], ..Standby::new(id, SOURCE, [("v1".to_owned(), None)].into(), START) }
    }

    fn titles(snapshot: &Snapshot) -> Vec<String> {
        alerts::find(snapshot).into_iter().map(|alert| alert.title).collect()
    }

    #[test]
    fn failing_target_is_one_alert_even_when_backups_are_overdue() {
        let snapshot = Snapshot { now: START.plus(HOLD_MAX), ..cluster(3, Some("the target is full")) };
        assert_eq!(titles(&snapshot), ["Backup target nas is failing"]);
        assert!(alerts::find(&snapshot)[0].is_critical);
    }

    #[test]
    fn later_backup_ends_the_target_alert_of_a_manual_backup_only() {
        for (due_at, persists) in [(Timestamp::NEVER, false), (START, true)] {
            let mut snapshot = cluster(0, None);
            snapshot.state.put_repository(BackupRepository { due_at, ..record(1, Some("the target is full")) });
            let alert = alerts::find(&snapshot).remove(0);

            let mut later = record(2, None);
            later.backups[0].at = START.plus(Duration::from_secs(1));
            snapshot.state.put_repository(later);
            assert_eq!(titles(&snapshot).contains(&alert.title), persists);
            assert_eq!(alerts::may_persist(&snapshot, &alert), persists);
        }
    }

    #[test]
    fn size_limit_is_reported_for_the_node_and_not_for_the_target() {
        let snapshot = cluster(1, Some("node n1 has reached its size limit: run `orca backup target update`"));
        assert_eq!(titles(&snapshot), ["The backup of volume v1 (n1) failed: node n1 is at its size limit"]);
    }

    #[test]
    fn bucket_with_old_versions_is_an_alert_of_its_own() {
        let mut versioned = record(1, Some(causes::OLD_VERSIONS));
        versioned.failures[0].operation = BackupOperation::Prune;
        let mut snapshot = cluster(0, None);
        snapshot.state.put_repository(versioned);

        assert_eq!(titles(&snapshot), ["Backup target nas never frees space"]);
        assert!(alerts::find(&snapshot)[0].text.contains("lifecycle rule"));

        let failed_backup = alerts::find(&cluster(1, Some("odd"))).remove(0);
        assert!(!alerts::may_persist(&snapshot, &failed_backup));
    }

    #[test]
    fn backups_that_never_start_are_reported() {
        assert!(titles(&cluster(511, None)).is_empty());
        assert_eq!(titles(&cluster(512, None)), ["Further volumes are not backed up"]);

        let late = Snapshot { now: START.plus(HOLD_MAX), ..cluster(1, None) };
        assert_eq!(titles(&late), ["The backup of volume v1 (n1) is overdue"]);
    }

    #[test]
    fn lost_node_is_one_alert_that_says_how_to_recover_its_volumes() {
        let mut snapshot = cluster(2, Some("the node does not respond"));
        snapshot.state.put_standby(Standby { waiting: "failover is manual".into(), ..copied() });
        let earlier = alerts::find(&snapshot);
        assert_eq!(earlier.len(), 3);

        snapshot.state.put_node(Node { state: NodeState::Down, ..node(1, "n1") });
        assert_eq!(titles(&snapshot), ["Node n1 is down"]);
        assert!(earlier.iter().all(|alert| alerts::may_persist(&snapshot, alert)));
        assert!(!earlier.iter().any(|alert| alerts::may_persist(&cluster(2, None), alert)));

        let text = alerts::find(&snapshot).remove(0).text;
        assert!(text.contains("promote VOLUME`: v1 ("), "{text}");
        assert!(text.contains("restore --node NODE VOLUME`: v2 ("), "{text}");
    }

    #[test]
    fn automatic_failover_that_waits_has_its_own_alert_with_the_reason() {
        let mut waiting = Standby { waiting: "the standby node lacks an image".into(), ..copied() };
        waiting.settings.is_automatic = true;
        let mut snapshot = cluster(0, None);
        snapshot.state.put_standby(waiting);
        snapshot.state.put_node(Node { state: NodeState::Down, ..node(1, "n1") });

        let alert = alerts::find(&snapshot).into_iter().find(|it| it.kind == AlertKind::Standby).unwrap();
        assert_eq!(alert.title, "The failover of volume v1 is waiting");
        assert!(alert.is_critical && alert.text.contains("lacks an image"), "{}", alert.text);
    }

    #[test]
    fn waiting_failover_recovers_while_the_copy_stays_stale() {
        let stale = Standby { services: ["db".to_owned()].into(), ..copied() };
        let mut snapshot = Snapshot { now: START.plus(HOLD_MAX), ..cluster(0, None) };
        snapshot.state.put_node(Node { state: NodeState::Down, ..node(2, "n2") });
        let find = |snapshot: &Snapshot| alerts::find(snapshot).into_iter().find(|it| it.kind == AlertKind::Standby);

        snapshot.state.put_standby(Standby { waiting: "the standby node is down".into(), ..stale.clone() });
        let waiting = find(&snapshot).unwrap();
        snapshot.state.put_standby(stale);
        assert!(!alerts::may_persist(&snapshot, &waiting));

        let warning = find(&snapshot).unwrap();
        assert_eq!(warning.title, "The standby copy of volume v1 is stale");
        assert_ne!(warning.key, waiting.key);
    }

    #[test]
    fn failover_is_reported_for_a_day_with_its_loss() {
        let at = START.plus(Duration::from_secs(40));
        let last = FailoverRecord {
            id: MoveId::from_random(1),
            at,
            from: "n1".into(),
            to: "n2".into(),
            as_of: START,
            lost_at: at,
            is_automatic: true,
        };
        let moved = Standby { last_failover: Some(last), ..copied() };

        assert!(failover(&moved, at).unwrap().explain(&cluster(0, None)).lines[0].ends_with("(40 s)."));
        assert!(failover(&moved, at.plus(FAILOVER_WARNING)).is_none());
    }

    #[test]
    fn incomplete_backup_is_reported() {
        let mut partial = record(1, None);
        assert!(repository(&partial, START).is_none());

        partial.backups[0].is_incomplete = true;
        assert!(repository(&partial, START).unwrap().title.contains("lacks files"));
        assert!(repository(&partial, START).unwrap().explain(&cluster(0, None)).to_string().contains("lacks files"));
    }

    #[test]
    fn scheduled_backup_near_a_limit_is_reported_with_the_remedies() {
        let alerts_of = |pause_ms, spare_bytes, due_at| {
            let pause = Duration::from_millis(pause_ms);
            let mut repository = BackupRepository { due_at, ..record(1, None) };
            repository.backups[0].headroom =
                model::BackupHeadroom { pause, max_pause: Duration::from_secs(5), copy_bytes: 1000, spare_bytes };

            let mut snapshot = cluster(0, None);
            snapshot.state.put_repository(repository);
            alerts::find(&snapshot)
        };
        assert!(alerts_of(2500, 500, START).is_empty());
        assert!(alerts_of(4000, 0, Timestamp::NEVER).is_empty());

        let slow = alerts_of(2600, 500, START).remove(0);
        assert_eq!(slow.title, "Backups of volume v1 (n1) will fail if it keeps growing");
        assert!(slow.text.contains("for 2.6s, and backups fail at 5s"), "{}", slow.text);

        let full = alerts_of(0, 499, START).remove(0);
        assert!(full.text.contains("holds another 499B"), "{}", full.text);
        assert!(full.text.contains("`pause: false`"), "{}", full.text);
    }

    #[test]
    fn only_a_long_hold_is_reported() {
        let target = BackupTarget { is_held: true, held_at: START, ..BackupTarget::default() };
        assert!(hold(&target, START.plus(HOLD_MAX)).is_none());
        assert!(hold(&target, START.plus(HOLD_MAX * 2)).is_some());
    }
}
