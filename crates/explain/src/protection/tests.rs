use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{
    AlertKind, Backup, BackupContent, BackupFailure, BackupId, BackupKind, BackupOperation, BackupOwner, BackupPolicy,
    BackupRepository, BackupTarget, FailoverRecord, Meta, Mount, MountSource, MoveId, NO_BACKUP_LABEL, Node, NodeId,
    NodeState, RaftMember, RepositoryId, Service, ServiceId, ServiceSpec, Standby, StandbyCopy, StandbyId,
    StandbyPolicy, TargetContent, Timestamp,
};

use super::backups::{HOLD_MAX, hold};
use super::standbys::{FAILOVER_WARNING, failover};
use super::{Report, Selection, backup_status};
use crate::snapshot::Snapshot;
use crate::test_fixture::{node, task};
use crate::{alerts, causes};

const START: Timestamp = Timestamp(1_000_000_000);
const SOURCE: NodeId = NodeId::from_random(1);

fn record(number: u128, error: Option<&str>) -> BackupRepository {
    let failure =
        |error: &str| BackupFailure { operation: BackupOperation::Backup, at: START, count: 1, error: error.into() };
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
    assert!(text.contains("`orca volume promote v1`, or restore a backup"), "{text}");
    assert!(text.contains("`orca backup restore --node NODE --accept-data-loss v2`"), "{text}");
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

    let at_time = |now| Snapshot { now, ..Snapshot::default() };
    assert!(failover(&at_time(at), &moved).unwrap().notes[0].ends_with("(40 s)."));
    assert!(failover(&at_time(at.plus(FAILOVER_WARNING)), &moved).is_none());
}

#[test]
fn failed_restore_does_not_hide_the_backup_that_preceded_it() {
    let mut repository = record(1, None);
    let at = repository.backups[0].at.plus(Duration::from_secs(1));
    let operation = BackupOperation::Restore;
    repository.failures.push(BackupFailure { operation, at, count: 1, error: "exit 1".into() });
    assert_eq!(backup_status(&repository, &repository.backups[0]), "unverified");

    repository.backups[0].kind = BackupKind::BeforeRestore;
    assert_eq!(backup_status(&repository, &repository.backups[0]), "before restore");
}

#[test]
fn incomplete_and_empty_backups_are_not_ok() {
    for (is_incomplete, files, status, expected) in [
        (false, 1, "ok", None),
        (true, 1, "incomplete", Some("The last backup of volume v1 (n1) lacks files or attributes")),
        (false, 0, "empty", Some("The last backup of volume v1 (n1) has no files")),
    ] {
        let mut repository = record(1, None);
        repository.backups[0].is_incomplete = is_incomplete;
        repository.backups[0].files = files;
        assert_eq!(backup_status(&repository, &repository.backups[0]), status);

        let mut snapshot = cluster(0, None);
        snapshot.state.put_repository(repository);
        assert_eq!(titles(&snapshot).first().map(String::as_str), expected);
    }
}

#[test]
fn only_a_long_hold_is_reported() {
    let target = BackupTarget { is_held: true, held_at: START, ..BackupTarget::default() };
    assert!(hold(&target, START.plus(HOLD_MAX)).is_none());
    assert!(hold(&target, START.plus(HOLD_MAX * 2)).is_some());
}

/// Returns two nodes, and a service on the first that mounts the volumes `v1` and `v2`, after `change`.
fn with_service(change: impl FnOnce(&mut ServiceSpec)) -> Snapshot {
    let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
    for name in ["v1", "v2"] {
        let source =
            MountSource::Volume { name: Some(name.into()), no_copy: false, subpath: None, spec: Default::default() };
        spec.container.mounts.push(Mount { target: format!("/{name}"), read_only: false, source });
    }
    change(&mut spec);

    let mut replica = task(1, 1, Some(SOURCE));
    replica.spec = Arc::new((&spec).into());
    replica.is_replica = true;
    replica.status.has_anonymous_volume = true;
    replica.status.anonymous_paths = ["/state".to_owned(), "/tmp".to_owned()].into();

    let mut snapshot = cluster(0, None);
    snapshot.state.put_node(Node { manager: Some(RaftMember { raft: 1, address: String::new() }), ..node(1, "n1") });
    snapshot.state.put_node(node(2, "n2"));
    snapshot.state.put_service(Service::new(ServiceId::from_random(1), Meta::default(), spec, false));
    snapshot.state.put_task(replica, None);
    snapshot
}

fn back_up_v1(spec: &mut ServiceSpec) {
    spec.volume_policies.entry("v1".into()).or_default().backup = Some(BackupPolicy::new("nas"));
}

fn set_target(snapshot: &mut Snapshot, target: BackupTarget) {
    snapshot.backup_targets = Arc::new([("nas".to_owned(), BackupTarget { name: "nas".into(), ..target })].into());
}

/// Returns the titles and the notes of all gaps.
fn gaps(snapshot: &Snapshot) -> Vec<String> {
    super::findings(snapshot).iter().map(|gap| format!("{}. {}", gap.title, gap.notes.join(" "))).collect()
}

#[test]
fn backup_survives_what_its_target_survives() {
    let other = NodeId::from_random(2);
    for (node, is_on_data_disk, expected, note) in [
        (Some(SOURCE), true, [false, false, false], Some("on the same disk")),
        (Some(SOURCE), false, [true, false, false], Some("on the same node")),
        (Some(other), true, [true, true, false], None),
        (None, false, [true, true, true], None),
    ] {
        let mut snapshot = with_service(back_up_v1);
        snapshot.state.put_repository(record(1, None));
        set_target(&mut snapshot, BackupTarget { node, is_on_data_disk, ..BackupTarget::default() });

        let report = Report::new(&snapshot, Selection::Volume("v1"));
        assert_eq!(report.rows.len(), 1);
        assert_eq!(report.rows[0].survivors.each_ref().map(|it| it.time().is_some()), expected);
        assert_eq!(report.notes.len(), usize::from(note.is_some()));
        assert!(report.notes.concat().contains(note.unwrap_or_default()));
    }
}

#[test]
fn standby_survives_its_node_and_names_the_runbook_for_the_only_manager() {
    let mut snapshot = with_service(|_| ());
    snapshot.state.put_standby(copied());
    snapshot.now = START.plus(Duration::from_secs(12));

    let report = Report::new(&snapshot, Selection::Volume("v1"));
    let cells = report.rows[0].survivors.each_ref().map(|it| it.describe(snapshot.now));
    assert_eq!(cells, ["standby on n2 (12s old)", "standby on n2 (12s old)", "nothing"]);
    assert!(report.notes.concat().contains("two-servers.md"), "{:?}", report.notes);

    snapshot.state.put_node(Node { state: NodeState::Down, ..node(2, "n2") });
    assert_eq!(Report::new(&snapshot, Selection::Volume("v1")).rows[0].survivors[1].name(), "nothing");
}

#[test]
fn data_without_any_backup_is_one_note_and_no_finding() {
    let snapshot = with_service(|_| ());
    let report = Report::new(&snapshot, Selection::Service("web"));

    let names = Vec::from_iter(report.rows.iter().map(|row| row.name.as_str()));
    assert_eq!(names, ["volume v1", "volume v2", "anonymous volume /state of web"]);
    assert_eq!(report.notes.len(), 1);
    assert!(gaps(&snapshot).is_empty());
}

#[test]
fn backed_up_service_is_reported_until_all_its_data_is_covered_or_exempt() {
    let found = gaps(&with_service(back_up_v1)).concat();
    assert!(found.contains("without anonymous volume /state of web, volume v2."), "{found}");
    assert!(found.contains("`io.orca.volume.no-backup: /state,/v2`"), "{found}");

    let alert = alerts::find(&with_service(back_up_v1)).into_iter().find(|it| it.kind == AlertKind::Backup).unwrap();
    assert!(alert.occurs_in_projects());

    let exempt = with_service(|spec| {
        back_up_v1(spec);
        spec.container.labels.insert(NO_BACKUP_LABEL.into(), "/state,/v2".into());
    });
    assert!(gaps(&exempt).is_empty());
}

#[test]
fn standby_lacks_only_what_is_no_named_volume() {
    let snapshot = with_service(|spec| {
        spec.volume_policies.entry("v1".into()).or_default().standby = Some(StandbyPolicy::default());
    });

    let found = gaps(&snapshot).concat();
    assert!(found.starts_with("The standby of web lacks"), "{found}");
    assert!(found.contains("without anonymous volume /state of web."), "{found}");
}

#[test]
fn ended_schedule_is_reported_while_the_volume_is_mounted() {
    let ended = BackupRepository { due_at: Timestamp::NEVER, services: ["web".to_owned()].into(), ..record(1, None) };
    let mut snapshot = with_service(|_| ());
    snapshot.state.put_repository(ended.clone());
    assert!(gaps(&snapshot).concat().starts_with("The scheduled backups of volume v1 (n1) have ended."));

    snapshot.state.put_repository(BackupRepository { services: BTreeSet::new(), ..ended.clone() });
    assert!(gaps(&snapshot).is_empty(), "a manual backup does not count as a schedule");

    snapshot.state.put_repository(ended);
    snapshot.state.remove_service(ServiceId::from_random(1));
    assert!(gaps(&snapshot).is_empty());

    let mut worker = node(1, "n1");
    let mount =
        model::ProjectMount { volume: "v1".into(), project: "shop".into(), service: "db".into(), is_exempt: false };
    worker.description.project_mounts.push(mount);
    worker.description.volumes.insert("v1".into());
    snapshot.state.put_node(worker);
    assert!(gaps(&snapshot).concat().contains("still used by shop-db"));
}

#[test]
fn replaced_volume_is_an_alert_with_the_earlier_backup() {
    let replaced = BackupRepository { replaced_at: START.plus(Duration::from_secs(1)), ..record(1, None) };
    let command = format!("`orca backup restore --backup {} v1`", &replaced.backups[0].id.to_string()[..12]);
    let mut snapshot = cluster(0, None);
    snapshot.state.put_repository(replaced);

    let alert = alerts::find(&snapshot).remove(0);
    assert!(alert.is_critical);
    assert!(alert.text.contains(&command), "{}", alert.text);
}

#[test]
fn targets_without_the_cluster_state_are_reported_to_those_who_see_all_targets() {
    let mut snapshot = cluster(0, None);
    set_target(&mut snapshot, BackupTarget { content: TargetContent::Volumes, ..BackupTarget::default() });
    assert_eq!(titles(&snapshot), ["No backup target holds the cluster's state"]);

    snapshot.is_scoped = true;
    assert!(titles(&snapshot).is_empty());
}
