mod adopt;
mod rebuild;
mod selection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::backup::{CreateBackupRequest, RemoveBackupRequest, RestoreBackupRequest, Selector};
use model::access::{ReadScope, Scope};
use model::grants::{Grant, GrantChange};
use model::{
    Backup, BackupContent, BackupId, BackupKind, BackupOperation, BackupPolicy, BackupRepository, BackupTarget, Mount,
    MountSource, MoveId, NodeState, Retention, ServiceMode, ServiceSpec,
};
use tonic::Code;

use super::plan::{Activity, FIRST_DELAY, Plan, RESTORE_ATTEMPTS_MAX, Run, TENANT_RUNS_MAX, plan};
use super::records::{self, DAY};
use super::sources::Item;
use super::{requests, restore};
use crate::state::backups::{BackupChange, Password, StoredTarget};
use crate::state::{Command, codec};
use crate::test_fixture::{STACK, TestCluster, node, replicas, rolling, stack};

const HOUR: Duration = Duration::from_secs(3600);

fn database(volumes: &[&str]) -> ServiceSpec {
    let mut spec = rolling("db", |_| ());
    spec.placement.max_replicas = crate::test_fixture::AMPLE_PER_NODE;
    for (index, name) in volumes.iter().map(|name| (*name).to_owned()).enumerate() {
        let source =
            MountSource::Volume { name: Some(name.clone()), no_copy: false, subpath: None, spec: Default::default() };
        spec.container.mounts.push(Mount { target: format!("/{index}"), read_only: false, source });

        let keep = Retention { last: 2, ..Retention::default() };
        let policy = BackupPolicy { schedule: "@hourly".into(), keep, ..BackupPolicy::new("offsite") };
        spec.volume_policies.entry(name).or_default().backup = Some(policy);
    }
    spec
}

fn commit(world: &mut TestCluster, changes: Vec<BackupChange>) {
    world.apply(changes.into_iter().map(Command::ChangeBackups));
}

fn deployed(spec: ServiceSpec) -> TestCluster {
    let mut world = TestCluster::new(3);
    let target = StoredTarget {
        target: BackupTarget { name: "offsite".into(), ..BackupTarget::default() },
        url: "s3://bucket".into(),
        s3: api::backup::S3Access { secret_key: "hunter2".into(), ..Default::default() },
        password: Password("hunter2".into()),
        seed: Password("hunter2".into()),
        adopted: Default::default(),
        version: 0,
    };
    commit(&mut world, vec![BackupChange::PutTarget(Box::new(target))]);
    world.up(stack([spec])).unwrap();
    world.finish();
    assert!(after(&mut world, Duration::ZERO).backups.is_empty());
    world
}

/// Advances the clock, and returns the first plan that changes no record.
fn after(world: &mut TestCluster, delay: Duration) -> Plan {
    world.now = world.now.plus(delay);
    for _ in 0..10 {
        let next = plan(&world.state, Activity::default(), world.now, &mut world.ids);
        if next.changes.is_empty() {
            return next;
        }
        commit(world, next.changes);
    }
    panic!("the records keep changing");
}

fn first(world: &TestCluster) -> BackupRepository {
    world.state.backups.all().next().unwrap().clone()
}

fn put(world: &mut TestCluster, repository: BackupRepository) {
    commit(world, vec![BackupChange::PutRepository(Box::new(repository))]);
}

fn complete(world: &mut TestCluster, set: Vec<Item>, bytes: u64) -> BackupId {
    complete_created_at(world, set, bytes, 1)
}

fn complete_created_at(world: &mut TestCluster, set: Vec<Item>, bytes: u64, created_at: u64) -> BackupId {
    let id = BackupId::from_random(world.ids.next_id());
    for Item { repository, source, kind } in set {
        let mut repository = BackupRepository::clone(&world.state.backups.repositories[&repository]);
        let snapshot = id.to_string();
        let grace = Duration::ZERO;
        let backup = Backup {
            id,
            at: world.now,
            snapshot,
            kind,
            content: BackupContent::Files,
            files: 1,
            bytes,
            added_bytes: 0,
            is_incomplete: false,
            headroom: model::BackupHeadroom::default(),
            is_damaged: false,
            grace,
        };
        let identity = Some(source.identity(created_at));
        records::add(&mut repository, backup, &source.policy, identity, world.state.backups.may_prune("offsite"));
        put(world, repository);
    }
    id
}

fn back_up(world: &mut TestCluster, delay: Duration, bytes: u64) -> BackupId {
    let set = after(world, delay).backups.pop().unwrap();
    complete(world, set, bytes)
}

fn kept(world: &TestCluster) -> Vec<BackupId> {
    first(world).backups.iter().map(|backup| backup.id).collect()
}

fn restore_data() -> RestoreBackupRequest {
    let selector = Some(Selector { volume: "data".into(), ..Selector::default() });
    RestoreBackupRequest { selector, ..RestoreBackupRequest::default() }
}

#[test]
fn missed_backups_of_a_stopped_service_are_caught_up_once() {
    let mut world = deployed(database(&["data", "wal"]));
    back_up(&mut world, FIRST_DELAY, 100);
    world.update("db", |spec| spec.mode = replicas(0));
    world.finish();

    let mut due = after(&mut world, DAY).backups;
    assert_eq!(Vec::from_iter(due.iter().map(Vec::len)), [2]);
    assert!(first(&world).is_overdue(world.now));

    complete(&mut world, due.remove(0), 100);
    assert!(after(&mut world, Duration::ZERO).backups.is_empty());
    assert!(!first(&world).is_overdue(world.now));
    assert_eq!(codec::decode_state(&codec::encode_state(&world.state)).unwrap().backups, world.state.backups);
    assert!(!format!("{:?}", world.state).contains("hunter2"));
}

#[test]
fn new_repository_is_recorded_with_its_schedule() {
    let mut world = deployed(database(&["data"]));
    world.state.backups.repositories.clear();

    let now = world.now;
    let changes = plan(&world.state, Activity::default(), now, &mut world.ids).changes;
    commit(&mut world, changes);

    assert_eq!(first(&world).due_at, now.plus(FIRST_DELAY));
    assert_eq!(first(&world).services.len(), 1);
}

#[test]
fn each_copy_has_a_repository_and_few_run_at_once() {
    for (mode, name, copies) in
        [(replicas(3), "data", 3), (replicas(9), "data-{{.Task.Slot}}", 9), (ServiceMode::Global, "data", 3)]
    {
        let mut world = deployed(ServiceSpec { mode, ..database(&[name]) });
        assert_eq!(world.state.backups.repositories.len(), copies, "{mode:?}");
        assert_eq!(after(&mut world, FIRST_DELAY).backups.len(), TENANT_RUNS_MAX, "{mode:?}");
    }
}

#[test]
fn tenant_leaves_room_on_each_node_and_in_the_cluster() {
    let run = |tenant: &str, number| Run { node: node(number), tenant: Some(tenant.into()) };
    let mut running = Vec::new();
    for (next, fits) in [
        (run("slow", 1), true),
        (run("slow", 1), false),
        (run("slow", 2), true),
        (run("slow", 3), false),
        (run("shop", 1), true),
        (run("bank", 1), false),
        (run("bank", 2), true),
        (run("blog", 3), false),
    ] {
        assert_eq!(next.fits(&running), fits, "{next:?}");
        running.extend(fits.then_some(next));
    }
}

#[test]
fn failed_backup_is_retried_with_backoff_but_not_during_a_move() {
    let mut world = deployed(database(&["data"]));
    for seconds in [30, 60, 120] {
        let mut repository = first(&world);
        records::fail(&mut repository, BackupOperation::Backup, "the disk is full", world.now);
        put(&mut world, repository);
        assert!(after(&mut world, Duration::from_secs(seconds - 1)).backups.is_empty());
        assert_eq!(after(&mut world, Duration::from_secs(1)).backups.len(), 1);
    }

    let id = MoveId::from_random(1);
    let moving =
        crate::scheduling::scheduler::volume_move::prepare(&world.state, id, "data", node(1), Some(node(2))).unwrap();
    world.apply([Command::PutMove(Box::new(moving))]);
    assert!(after(&mut world, HOUR).backups.is_empty());
}

#[test]
fn retries_do_not_postpone_the_pruning_of_failed_runs() {
    let mut world = deployed(database(&["data"]));
    let now = world.now;
    change_records(&mut world, |it| {
        records::prune_by(it, now.plus(DAY));
        records::fail(it, BackupOperation::Backup, "the node has stopped", now);
    });

    assert_eq!(after(&mut world, HOUR).backups.len(), 1);
    assert_eq!(after(&mut world, DAY).upkeep, Some((first(&world).id, BackupOperation::Prune)));
}

#[test]
fn report_of_old_versions_outlasts_pruning_and_does_not_change_its_time() {
    let mut world = deployed(database(&["data"]));
    let now = world.now;
    change_records(&mut world, |it| {
        records::prune_by(it, now.plus(DAY));
        super::old_versions::record(it, backup::DeletedFiles::Kept, now);
    });
    assert_eq!(after(&mut world, HOUR * 2).upkeep, None);

    let mut repository = first(&world);
    records::pruned(&mut repository);
    assert!(repository.failures[0].error.contains("lifecycle rule"));

    super::old_versions::record(&mut repository, backup::DeletedFiles::Freed, now);
    assert_eq!(repository.failures, []);
}

#[test]
fn only_scheduled_backups_expire_and_only_while_the_policy_exists() {
    let mut world = deployed(database(&["data"]));
    let mut set = after(&mut world, FIRST_DELAY).backups.remove(0);
    set[0].kind = BackupKind::Manual;
    let manual = complete(&mut world, set, 100);
    let [expired, second, third] = [(); 3].map(|()| back_up(&mut world, HOUR, 100));

    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.finish();
    assert_eq!(after(&mut world, DAY * 1000).upkeep, Some((first(&world).id, BackupOperation::Prune)));
    assert_eq!(kept(&world), [manual, second, third]);
    assert!(!first(&world).is_overdue(world.now));

    let snapshots = records::kept_snapshots(&first(&world), [expired.to_string(), "unknown".into()].into());
    assert_eq!(
        snapshots,
        BTreeSet::from([manual.to_string(), second.to_string(), third.to_string(), "unknown".into()])
    );
}

#[test]
fn periods_keep_their_newest_backup() {
    let mut spec = database(&["data"]);
    let policy = spec.volume_policies.get_mut("data").unwrap().backup.as_mut().unwrap();
    policy.keep = Retention { hourly: 2, daily: 3, ..Retention::default() };
    let mut world = deployed(spec);
    for _ in 0..80 {
        back_up(&mut world, HOUR, 100);
    }

    let hours = Vec::from_iter(first(&world).backups.iter().map(|backup| backup.at.unix_seconds() / 3600));
    assert_eq!(hours, [47, 71, 79, 80]);
}

#[test]
fn nothing_expires_or_is_pruned_during_a_hold() {
    let mut world = deployed(database(&["data"]));
    let mut held = StoredTarget::clone(world.state.backups.targets.get("offsite").unwrap());
    held.target.is_held = true;
    commit(&mut world, vec![BackupChange::PutTarget(Box::new(held))]);
    let all = [(); 4].map(|()| back_up(&mut world, HOUR, 100));

    let mut repository = first(&world);
    records::prune_by(&mut repository, world.now);
    put(&mut world, repository);
    assert_eq!(after(&mut world, FIRST_DELAY).upkeep, None);
    assert_eq!(kept(&world), all);
}

#[test]
fn restore_on_another_node_rebinds_only_a_lost_copy_and_only_if_confirmed() {
    let mut world = deployed(database(&["data", "wal"]));
    back_up(&mut world, FIRST_DELAY, 100);
    let lost = world.state.volumes.get("data", node(1)).unwrap().id;
    let other_volumes = vec!["wal".to_owned()];
    let mut request = RestoreBackupRequest { node: node(3).to_string(), other_volumes, ..restore_data() };
    assert!(restore::prepare(&world.state, None, &request).unwrap().rebinds.is_empty());

    let mut returned = world.clone();
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    let refusal = restore::prepare(&world.state, None, &request).unwrap_err();
    assert!(refusal.message().contains("--accept-data-loss"), "{refusal}");

    request.accept_data_loss = true;
    let refusal = restore::prepare(&returned.state, None, &request).unwrap_err();
    assert!(refusal.message().contains("is not given up"), "{refusal}");
    let rebinds = restore::prepare(&world.state, None, &request).unwrap().rebinds;
    assert!(returned.try_apply(rebinds.iter().cloned().map(Command::ChangeBackups)).is_err());

    commit(&mut world, rebinds);
    let binding = |number| crate::nodes::assignment::assignments(&world.state, node(number)).volumes["data"].clone();
    assert_eq!(binding(3).replaces, lost);
    assert_eq!(binding(1).abandoned, lost);
    let rename_outdated_copy = world.state.move_of("data", node(1)).unwrap();
    assert_eq!(rename_outdated_copy.phase, model::MovePhase::Cleaning);
    assert!(rename_outdated_copy.promotion.is_some());

    world.finish();
    after(&mut world, Duration::ZERO);
    assert_eq!(Vec::from_iter(world.live("db").iter().map(|task| task.node)), [Some(node(3))]);
    assert_eq!(Vec::from_iter(world.state.backups.all().map(|it| it.node)), [node(3); 2]);
}

fn change_records(world: &mut TestCluster, change: impl Fn(&mut BackupRepository)) {
    for mut repository in Vec::from_iter(world.state.backups.all().cloned()) {
        change(&mut repository);
        put(world, repository);
    }
}

/// Returns what a new leader finds after a restore from the lost node 1 to node 3 has written the files.
fn interrupted_restore() -> TestCluster {
    let mut world = deployed(database(&["data", "wal"]));
    back_up(&mut world, FIRST_DELAY, 100);
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);

    let request = RestoreBackupRequest { node: node(3).to_string(), accept_data_loss: true, ..restore_data() };
    let intent = restore::prepare(&world.state, None, &request).unwrap().intent(&world.state, &request);
    change_records(&mut world, |it| records::order_restore(it, intent.clone()));
    world.state.nodes.modify(node(3), |it| it.description.volumes = ["data".into(), "wal".into()].into());
    world
}

#[test]
fn interrupted_restore_is_finished_once_when_its_node_is_ready() {
    let mut world = interrupted_restore();
    world.state.nodes.modify(node(3), |it| it.state = NodeState::Down);
    assert!(after(&mut world, DAY).restores.is_empty());

    world.state.nodes.modify(node(3), |it| it.state = NodeState::Ready);
    let restores = after(&mut world, Duration::ZERO).restores;
    assert_eq!(restores.len(), 1);

    let changes = restore::resume(&world.state, &restores[0].0).unwrap().changes();
    commit(&mut world, changes);
    assert!(after(&mut world, Duration::ZERO).restores.is_empty());

    world.finish();
    assert_eq!(Vec::from_iter(world.live("db").iter().map(|task| task.node)), [Some(node(3))]);
}

#[test]
fn interrupted_restore_is_given_up_if_a_copy_may_have_newer_data() {
    for number in [1, 3] {
        let mut world = interrupted_restore();
        let ids = world.state.nodes.get(&node(1)).unwrap().description.volume_ids.clone();
        world.state.nodes.modify(node(number), |it| {
            it.state = NodeState::Ready;
            it.description.volume_ids.clone_from(&ids);
        });

        assert!(after(&mut world, Duration::ZERO).restores.is_empty(), "node {number}");
        assert!(world.state.backups.all().all(|it| it.upkeep.restore.is_none()));
        assert!(first(&world).failure(BackupOperation::Restore).is_some());
    }
}

#[test]
fn failing_restore_is_retried_with_a_delay_and_a_limit() {
    let mut world = interrupted_restore();
    for attempt in 1..=RESTORE_ATTEMPTS_MAX {
        let now = world.now;
        change_records(&mut world, |it| records::fail(it, BackupOperation::Restore, "the disk is full", now));
        assert!(after(&mut world, Duration::ZERO).restores.is_empty());
        assert_eq!(after(&mut world, HOUR).restores.is_empty(), attempt == RESTORE_ATTEMPTS_MAX);
    }
}

#[test]
fn deployer_needs_its_own_stack_and_a_grant() {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, FIRST_DELAY, 100);
    let create = CreateBackupRequest { volume: "data".into(), ..CreateBackupRequest::default() };
    let codes = |world: &TestCluster, stack: &str| {
        let scope = Scope([stack.to_owned()].into());
        let created = requests::manual_set(&world.state, Some(&scope), &create).err();
        let restored = restore::prepare(&world.state, Some(&scope), &restore_data()).err();
        [created, restored].map(|error| error.map_or(Code::Ok, |status| status.code()))
    };
    assert_eq!(codes(&world, STACK), [Code::PermissionDenied; 2]);

    let add = vec![Grant::BackupTarget("offsite".into())];
    world.apply([Command::ChangeGrants(Box::new(GrantChange { stack: STACK.into(), add, ..GrantChange::default() }))]);
    assert_eq!(codes(&world, STACK), [Code::Ok; 2]);
    assert_eq!(codes(&world, "bank"), [Code::NotFound; 2]);

    let remove = RemoveBackupRequest { selector: restore_data().selector, force: true };
    let refusal = requests::removal(&world.state, Some(&Scope([STACK.into()].into())), &remove).unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);

    let view = Arc::new(world.state).view(&ReadScope::Stacks(["bank".into()].into()));
    assert_eq!(view.backups, Default::default());
}

#[test]
fn removing_the_last_good_backup_needs_force() {
    let mut world = deployed(database(&["data"]));
    let backup = back_up(&mut world, FIRST_DELAY, 100).to_string();
    let request = RemoveBackupRequest { selector: Some(Selector { backup, ..Selector::default() }), force: false };
    assert_eq!(requests::removal(&world.state, None, &request).unwrap_err().code(), Code::FailedPrecondition);

    back_up(&mut world, HOUR, 100);
    assert!(requests::removal(&world.state, None, &request).is_ok());
}

#[test]
fn deployment_must_name_a_known_target() {
    let mut world = deployed(database(&[]));
    let commands = [world.apply_command(stack([database(&["data"])]), |_| ())];
    requests::check_targets(&world.state, &commands).unwrap();

    commit(&mut world, vec![BackupChange::RemoveTarget("offsite".into())]);
    let refusal = requests::check_targets(&world.state, &commands).unwrap_err();
    assert!(refusal.message().contains("no such backup target: offsite"), "{refusal}");
}

#[test]
fn outdated_record_is_listed_before_its_newest_backup_is_chosen() {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, FIRST_DELAY, 100);
    let mut repository = first(&world);
    repository.upkeep.is_outdated = true;
    put(&mut world, repository);

    let refusal = restore::prepare(&world.state, None, &restore_data()).unwrap_err();
    assert!(refusal.message().contains("newer backups"), "{refusal}");
    let due = after(&mut world, HOUR);
    assert_eq!(due.listings["offsite"], BTreeSet::from([first(&world).id]));
    assert!(due.backups.is_empty());

    // A failure delays the next listing, but no backup.
    let mut repository = first(&world);
    records::fail(&mut repository, BackupOperation::List, "unreachable", world.now);
    put(&mut world, repository);
    let due = after(&mut world, Duration::ZERO);
    assert!(due.listings.is_empty());
    assert_eq!(due.backups.len(), 1);
    assert_eq!(after(&mut world, HOUR).listings.len(), 1);
}
