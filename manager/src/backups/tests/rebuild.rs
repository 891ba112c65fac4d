use model::{
    ClusterId, DependencyCondition, NodeDescription, NodeId, RouteSpec, RouteTls, SurvivingVolume, SurvivingVolumes,
    TaskState, Timestamp,
};

use super::*;
use crate::backups::cluster::choice;
use crate::backups::cluster::plan::{self as cluster, DEBOUNCE, INTERVAL_MIN};
use crate::backups::rebuild::first_state::{self, NewCluster};
use crate::backups::sources::Source;
use crate::state::rebuild::Rebuild;
use crate::state::{self, NodeVolumes, ScaleService};
use crate::test_fixture::{dependency, description};

/// Returns the first plan for the cluster that changes no record.
fn settle(world: &mut TestCluster, delay: Duration) -> cluster::Plan {
    world.now = world.now.plus(delay);
    for _ in 0..10 {
        let next = cluster::plan(&world.state, node(1), &Activity::default(), world.now, &mut world.ids);
        if next.changes.is_empty() {
            return next;
        }
        commit(world, next.changes);
    }
    panic!("the records keep changing");
}

fn back_up_all(world: &mut TestCluster) {
    after(world, Duration::ZERO);
    for set in after(world, FIRST_DELAY).backups {
        complete(world, set, 1);
    }
}

pub(super) fn lose_all_nodes(world: &mut TestCluster, awaited_nodes: u32) {
    rebuild_with(world, awaited_nodes, SurvivingVolumes::new());
}

/// Rebuilds the cluster on node 11, which has the volumes `surviving`.
fn rebuild_with(world: &mut TestCluster, awaited_nodes: u32, surviving: SurvivingVolumes) {
    let plan = Rebuild {
        source: ClusterId::from_random(1),
        history: String::new(),
        saved_at: world.now,
        target: "offsite".into(),
        old_nodes: Vec::new(),
        volumes: Default::default(),
        hostnames: Vec::new(),
        awaited_nodes,
        notes: Vec::new(),
    };
    let id = ClusterId::from_random(2);
    let new = NewCluster { id, identity: None, node: node(11), surviving, until: Timestamp(i64::MAX), plan };

    let rebuilt = first_state::rebuild(&world.state, new, world.now).unwrap();
    world.state = codec::decode_state(&codec::encode_state(&rebuilt)).unwrap();
    assert_eq!(world.state.backups, rebuilt.backups);
}

fn join(world: &mut TestCluster, number: u128) {
    let description = NodeDescription { hostname: format!("new{number}"), ..description() };
    world.apply([Command::RegisterNode { node: node(number), description }]);
    world.reconcile();
}

/// Completes the restores that can start, and returns the names of their volumes.
fn restore_all(world: &mut TestCluster) -> Vec<String> {
    let mut names = Vec::new();
    while let Some(restore) = settle(world, Duration::ZERO).restores.pop() {
        let before = world.state.lost_volumes().count();
        commit(world, restore.changes());
        assert!(world.state.lost_volumes().count() < before);
        names.extend(restore.volumes.into_iter().map(|(name, _)| name));
    }
    world.reconcile();
    names
}

fn nodes_with_tasks(world: &TestCluster) -> BTreeSet<NodeId> {
    world.live("db").iter().filter(|task| !task.status.state.is_terminal()).filter_map(|task| task.node).collect()
}

#[test]
fn cluster_is_backed_up_after_a_volume_but_not_after_itself() {
    let mut world = deployed(database(&["data"]));
    back_up_all(&mut world);
    assert_eq!(settle(&mut world, Duration::ZERO).backups, []);
    let id = settle(&mut world, DEBOUNCE).backups[0];

    let mut saved = BackupRepository::clone(&world.state.backups.repositories[&id]);
    saved.backups = world.state.backups.all().flat_map(|it| it.backups.clone()).collect();
    saved.upkeep.saved_version = world.state.version;
    saved.due_at = world.now.plus(DAY);
    put(&mut world, saved);
    settle(&mut world, INTERVAL_MIN);
    assert_eq!(settle(&mut world, HOUR).backups, []);

    back_up_all(&mut world);
    assert_eq!(settle(&mut world, Duration::ZERO).backups, []);
    assert_eq!(settle(&mut world, DEBOUNCE).backups, [id]);
}

#[test]
fn replicas_wait_for_their_own_copies_and_never_share_one() {
    let mut world = deployed(ServiceSpec { mode: replicas(2), ..database(&["data", "wal"]) });
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 0);

    join(&mut world, 11);
    assert!(nodes_with_tasks(&world).is_empty());
    assert_eq!(restore_all(&mut world), ["data", "wal"]);
    assert_eq!(world.state.unassigned_tasks().count(), 1);

    join(&mut world, 12);
    assert_eq!(restore_all(&mut world), ["data", "wal"]);
    assert_eq!(nodes_with_tasks(&world), BTreeSet::from([node(11), node(12)]));
    assert_eq!(after(&mut world, DAY * 2).upkeep, None, "the original's repositories are left alone");
}

#[test]
fn omitted_files_are_in_the_status_of_the_rebuild() {
    let mut world = deployed(database(&["data"]));
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 0);
    join(&mut world, 11);

    let restore = settle(&mut world, Duration::ZERO).restores.pop().unwrap();
    let mut changes = restore.changes();
    changes.extend(restore.omission(&world.state, Some("volume data: a file is too large")));
    commit(&mut world, changes);

    let notes = crate::backups::cluster::status(&world.state).unwrap().notes;
    assert_eq!(notes.last().unwrap(), "A restore is incomplete: volume data: a file is too large.");
    assert_eq!(restore.omission(&world.state, Some("a later restore")), None);
}

#[test]
fn fewer_nodes_meet_all_constraints_and_rename_volumes() {
    let mut spec = database(&["data-{{.Node.ID}}"]);
    spec.placement.constraints = vec![format!("node.id=={}", node(3)).parse().unwrap()];
    let mut world = deployed(spec);
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 2);

    join(&mut world, 11);
    assert!(restore_all(&mut world).is_empty());

    commit(&mut world, vec![BackupChange::AwaitNodes(1)]);
    assert_eq!(restore_all(&mut world), [format!("data-{}", node(11))]);
    assert_eq!(nodes_with_tasks(&world), BTreeSet::from([node(11)]));
}

#[test]
fn global_service_without_a_backup_waits_for_the_operator() {
    let mut world = deployed(ServiceSpec { mode: ServiceMode::Global, ..database(&["data"]) });
    let description = NodeDescription { volumes: ["data".into()].into(), ..description() };
    world.apply([Command::RegisterNode { node: node(1), description }]);
    lose_all_nodes(&mut world, 1);

    join(&mut world, 11);
    assert!(restore_all(&mut world).is_empty());
    assert!(nodes_with_tasks(&world).is_empty());

    world.apply([Command::AbandonVolume { name: "data".into(), node: node(1) }]);
    world.reconcile();
    assert_eq!(nodes_with_tasks(&world), BTreeSet::from([node(11)]));
}

#[test]
fn completed_jobs_do_not_run_again() {
    for mode in [ServiceMode::GlobalJob, replicas(1).to_job()] {
        let mut spec = ServiceSpec { mode, ..database(&[]) };
        spec.normalize_job_restart();
        let mut world = deployed(spec);
        for task in world.live("db") {
            world.exit(&task, TaskState::Complete, 0);
        }

        lose_all_nodes(&mut world, 0);
        join(&mut world, 11);
        assert!(world.live("db").iter().all(|task| task.status.state == TaskState::Complete), "{mode:?}");
    }
}

fn replacement(world: &TestCluster, old: u128) -> Option<NodeId> {
    let old_nodes = &world.state.backups.rebuild.as_ref().unwrap().old_nodes;
    old_nodes.iter().find(|it| it.node.id == node(old)).unwrap().replacement
}

#[test]
fn restore_counts_the_tasks_of_planned_running_and_finished_restores() {
    let mut spec = ServiceSpec { mode: replicas(2), ..database(&["data-{{.Task.Slot}}"]) };
    spec.placement.max_replicas = 1;
    let mut world = deployed(spec);
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 0);
    join(&mut world, 11);
    assert_eq!(settle(&mut world, Duration::ZERO).restores.len(), 1);

    let second = world.state.backups.all().find(|it| it.volume == "data-2").unwrap().id;
    let activity = Activity { busy: [second].into(), restoring: [(second, node(11))].into(), ..Activity::default() };
    assert!(cluster::plan(&world.state, node(11), &activity, world.now, &mut world.ids).restores.is_empty());

    assert_eq!(restore_all(&mut world), ["data-1"]);
    join(&mut world, 12);
    assert_eq!(restore_all(&mut world), ["data-2"]);
    assert_eq!(nodes_with_tasks(&world), BTreeSet::from([node(11), node(12)]));
}

#[test]
fn volume_of_an_idle_service_goes_to_a_node_on_which_it_can_wake() {
    let mut spec = database(&["data"]);
    spec.container.resources.reservations.memory = 1 << 30;
    let mut world = deployed(spec);
    back_up_all(&mut world);

    world.update("db", |spec| {
        spec.autoscale = Some("min=0,max=1".parse().unwrap());
        spec.routes = vec![RouteSpec { target: 80, tls: RouteTls::Off, ..RouteSpec::named("a.test") }];
    });
    world.finish();
    let db = world.service("db");
    let change =
        ScaleService { service: db.id, expected_version: db.meta.version, from: 1, to: 0, reason: String::new() };
    world.apply([Command::ScaleService(change)]);
    world.finish();
    lose_all_nodes(&mut world, 0);
    assert!(world.service("db").is_idle());

    let small = NodeDescription { hostname: "small".into(), memory: 1 << 29, ..description() };
    world.apply([Command::RegisterNode { node: node(11), description: small }]);
    world.reconcile();
    assert!(restore_all(&mut world).is_empty());

    join(&mut world, 12);
    assert_eq!(restore_all(&mut world), ["data"]);
    assert!(world.state.volumes.get("data", node(12)).is_some());
}

#[test]
fn lowest_slot_is_restored_whichever_old_node_is_replaced() {
    for (awaited, rotation) in [(0, 0), (0, 1), (1, 1), (1, 2)] {
        let mut world = deployed(ServiceSpec { mode: replicas(3), ..database(&["data"]) });
        back_up_all(&mut world);
        lose_all_nodes(&mut world, awaited);
        Arc::make_mut(world.state.backups.rebuild.as_mut().unwrap()).old_nodes.rotate_left(rotation);
        join(&mut world, 11);

        assert_eq!(restore_all(&mut world), ["data"]);
        assert_eq!(world.state.volumes.get("data", node(11)).unwrap().users.first().unwrap().slot, 1);
    }
}

#[test]
fn next_node_takes_over_from_a_removed_replacement() {
    let mut world = deployed(database(&["data"]));
    lose_all_nodes(&mut world, 0);
    join(&mut world, 11);
    join(&mut world, 12);
    assert_eq!(replacement(&world, 2), Some(node(12)));

    world.state.nodes.modify(node(12), |it| it.spec.role = model::NodeRole::Worker);
    world.apply([Command::RemoveNode { node: node(12), force: true, volumes: NodeVolumes::Protect }]);
    join(&mut world, 13);
    assert_eq!(replacement(&world, 2), Some(node(13)));
}

/// Returns a cluster in which the nodes 11 to 13 await the volumes of a global service.
fn half_rebuilt() -> TestCluster {
    let mut world = deployed(ServiceSpec { mode: ServiceMode::Global, ..database(&["data"]) });
    (1..=3).for_each(|number| join_with_data(&mut world, number, &format!("old{number}")));
    // Only two backups of a stack run at a time.
    back_up_all(&mut world);
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 3);
    (11..=13).for_each(|number| join(&mut world, number));
    world
}

fn mark_down(world: &mut TestCluster, number: u128) {
    world.apply([Command::SetNodeState { node: node(number), state: model::NodeState::Down }]);
}

#[test]
fn forcing_a_new_cluster_unassigns_the_other_managers() {
    let mut world = half_rebuilt();
    world.state.cluster_mut().identity = TestCluster::joined().state.cluster_mut().identity.take();
    world.state.nodes.modify(node(12), |it| it.spec.role = model::NodeRole::Manager);

    let manager = model::RaftMember { raft: 1, address: String::new() };
    let seed = state::ForceNewCluster { node: node(11), key: vec![1], manager, address: String::new() };
    world.apply([Command::ForceNewCluster(Box::new(seed))]);
    assert_eq!([1, 2].map(|old| replacement(&world, old)), [Some(node(11)), None]);
}

#[test]
fn early_replacement_waits_and_then_takes_over_with_the_data() {
    for lose in [mark_down, remove] {
        let mut world = half_rebuilt();
        join(&mut world, 14);
        assert!(nodes_with_tasks(&world).is_empty());

        lose(&mut world, 12);
        assert_eq!(replacement(&world, 2), Some(node(14)));
        assert_eq!(restore_all(&mut world).len(), 3);
        assert_eq!(nodes_with_tasks(&world), BTreeSet::from([11, 13, 14].map(node)));
    }
}

#[test]
fn down_replacement_with_data_stays_assigned() {
    let mut world = half_rebuilt();
    join(&mut world, 14);
    restore_all(&mut world);
    assert!(nodes_with_tasks(&world).contains(&node(14)));

    mark_down(&mut world, 12);
    assert_eq!(replacement(&world, 2), Some(node(12)));
}

#[test]
fn down_replacement_that_blocks_a_restore_is_an_error() {
    let mut world = half_rebuilt();
    mark_down(&mut world, 12);
    restore_all(&mut world);

    let error = crate::backups::cluster::status(&world.state).unwrap().volumes.remove(0).error.unwrap();
    assert!(error.contains("new12 is down"), "{error}");
}

#[test]
fn awaited_node_replaces_its_namesake_although_it_joins_last() {
    let mut world = deployed(database(&["data"]));
    world.state.nodes.modify(node(1), |it| it.description.hostname = "new13".into());
    lose_all_nodes(&mut world, 3);
    for number in 11..=13 {
        join(&mut world, number);
    }

    assert_eq!([1, 2, 3].map(|old| replacement(&world, old)), [13, 11, 12].map(|new| Some(node(new))));
}

#[test]
fn new_repository_needs_a_backup_of_the_cluster_that_names_it() {
    let mut world = deployed(database(&["data"]));
    let volume = first(&world);
    settle(&mut world, Duration::ZERO);
    let id = cluster::unaware_of(&world.state, &volume).unwrap();

    let mut saved = BackupRepository::clone(&world.state.backups.repositories[&id]);
    saved.upkeep.saved_version = world.state.version;
    put(&mut world, saved);
    assert_eq!(cluster::unaware_of(&world.state, &volume), None);
}

#[test]
fn second_copy_of_a_global_service_is_reported_as_skipped() {
    let mut world = deployed(ServiceSpec { mode: ServiceMode::Global, ..database(&["data"]) });
    for number in 1..=3 {
        let description = NodeDescription { volumes: ["data".into()].into(), ..description() };
        world.apply([Command::RegisterNode { node: node(number), description }]);
    }
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 1);
    join(&mut world, 11);

    let status = crate::backups::cluster::status(&world.state).unwrap();
    assert_eq!((status.volumes.len(), status.skipped.len()), (1, 2));
}

#[test]
fn rebuild_finds_the_snapshot_of_a_run_that_was_open_but_not_of_a_failed_one() {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, Duration::from_secs(3600), 1);
    let mut repository = first(&world);
    let id = repository.id;
    records::discard(&mut repository, "new".into(), world.now);
    put(&mut world, repository);

    let label = backup::job::Label {
        unix_seconds: world.now.unix_seconds(),
        hostname: String::new(),
        tags: vec![format!("orca-backup={}", BackupId::from_random(7)), format!("orca-time={}", world.now.0)],
    };
    let stored = [(id, vec![backup::job::Snapshot { id: "new".into(), label, files: 1, bytes: 1 }])].into();

    for (busy, found) in [(Some(id), 1), (None, 0)] {
        let mut saved = choice::with_open_runs(&world.state, &busy.into_iter().collect());
        choice::update_records(&mut saved, &stored);
        assert_eq!(saved.backups.repositories[&id].backups.len(), found);
    }
}

#[test]
fn backups_of_one_second_are_found_in_their_order() {
    let mut world = deployed(database(&["data"]));
    back_up(&mut world, HOUR, 1);
    let id = first(&world).id;

    let unix_seconds = world.now.unix_seconds() + 1;
    let snapshot = |nanos: u8| {
        let at = unix_seconds * 1_000_000_000 + i64::from(nanos);
        let tags = vec![format!("orca-backup={}", BackupId::from_random(nanos.into())), format!("orca-time={at}")];
        let label = backup::job::Label { unix_seconds, hostname: String::new(), tags };
        backup::job::Snapshot { id: nanos.to_string(), label, files: 1, bytes: 1 }
    };

    choice::update_records(&mut world.state, &[(id, vec![snapshot(2), snapshot(1)])].into());
    assert_eq!(first(&world).last_good().unwrap().snapshot, "2");
}

/// Registers a node that has the volume `data`, which no service mounts.
fn join_with_data(world: &mut TestCluster, number: u128, hostname: &str) {
    let description = NodeDescription { hostname: hostname.into(), volumes: ["data".into()].into(), ..description() };
    world.apply([Command::RegisterNode { node: node(number), description }]);
}

/// Makes the first backup of a node's volume `data`, an hour from now.
fn back_up_by_hand(world: &mut TestCluster, number: u128) -> BackupId {
    world.now = world.now.plus(HOUR);
    let holder = world.state.nodes.get(&node(number)).unwrap();
    let source = Source::find(&world.state, "data", holder, BackupPolicy::new("offsite"));
    let repository = records::new_repository(&world.state, &source, model::RepositoryId::from_random(number));
    let item = Item { repository: repository.id, source, kind: BackupKind::Manual };
    put(world, repository);
    complete(world, vec![item], 1)
}

fn awaited_backups(world: &TestCluster) -> Vec<BackupId> {
    world.state.lost_volumes().map(|copy| world.state.backup_of_lost(copy).unwrap().backups[0].id).collect()
}

#[test]
fn newest_backup_wins_among_the_copies_of_nodes() {
    for order in [[1, 2, 3], [3, 1, 2], [2, 3, 1]] {
        let mut world = deployed(database(&[]));
        let [_, _, newest] = order.map(|number| {
            join_with_data(&mut world, number, &format!("old{number}"));
            back_up_by_hand(&mut world, number)
        });
        lose_all_nodes(&mut world, 1);
        join(&mut world, 11);

        assert_eq!(awaited_backups(&world), [newest], "{order:?}");
        assert_eq!(restore_all(&mut world), ["data"]);
    }
}

fn remove(world: &mut TestCluster, number: u128) {
    world.state.nodes.modify(node(number), |it| it.spec.role = model::NodeRole::Worker);
    world.apply([Command::RemoveNode { node: node(number), force: true, volumes: NodeVolumes::Protect }]);
}

#[test]
fn backups_of_a_removed_node_pass_to_a_later_namesake_only_on_request() {
    let mut world = deployed(database(&[]));
    join_with_data(&mut world, 4, "db1");
    back_up_by_hand(&mut world, 4);
    remove(&mut world, 4);
    join_with_data(&mut world, 5, "db1");
    assert!(restore::prepare(&world.state, None, &restore_data()).unwrap_err().message().contains("--node"));

    let request = RestoreBackupRequest { node: node(5).to_string(), ..restore_data() };
    assert_eq!(restore::prepare(&world.state, None, &request).unwrap().node, node(5));

    let mut rebuilt = world.clone();
    lose_all_nodes(&mut rebuilt, 1);
    assert!(awaited_backups(&rebuilt).is_empty());

    // The namesake's own backup is not taken for a newer one of the same volume.
    back_up_by_hand(&mut world, 5);
    remove(&mut world, 5);
    assert!(restore::prepare(&world.state, None, &request).unwrap_err().message().contains("several volumes"));
}

#[test]
fn backups_of_a_removed_node_do_not_pass_to_a_renamed_member() {
    let mut world = deployed(database(&[]));
    join_with_data(&mut world, 4, "db1");
    back_up_by_hand(&mut world, 4);
    remove(&mut world, 4);
    join_with_data(&mut world, 2, "db1");
    assert!(restore::prepare(&world.state, None, &restore_data()).unwrap_err().message().contains("--node"));

    lose_all_nodes(&mut world, 1);
    let notes = crate::backups::cluster::status(&world.state).unwrap().notes;
    assert!(notes.last().unwrap().ends_with("restores: data (db1)."), "{notes:?}");
}

#[test]
fn repeated_rebuild_must_name_the_same_history() {
    let mut world = deployed(database(&[]));
    lose_all_nodes(&mut world, 0);
    let rebuild = Arc::make_mut(world.state.backups.rebuild.as_mut().unwrap());
    let names = ["", "-aa", "-bb"].map(|suffix| format!("{}{suffix}", rebuild.source));
    rebuild.history.clone_from(&names[1]);

    assert_eq!(names.map(|name| rebuild.is_from(&name)), [true, true, false]);
}

/// Rebuilds the cluster on a node whose standby copy of `data` is from `as_of`, and connects that node.
fn survive(world: &mut TestCluster, as_of: Timestamp) {
    let volume = SurvivingVolume { node: node(3), as_of, id: None };
    rebuild_with(world, 1, [("data".to_owned(), volume)].into());
    join_with_data(world, 11, "survivor");
    world.reconcile();
}

#[test]
fn surviving_copy_is_used_instead_of_an_older_backup() {
    let mut world = deployed(database(&["data"]));
    back_up_all(&mut world);
    let as_of = world.now.plus(HOUR);
    survive(&mut world, as_of);

    assert!(restore_all(&mut world).is_empty());
    assert_eq!(nodes_with_tasks(&world), BTreeSet::from([node(11)]));
}

#[test]
fn operator_chooses_between_a_surviving_copy_and_a_newer_backup() {
    let mut world = deployed(database(&["data"]));
    let as_of = world.now;
    back_up_all(&mut world);
    survive(&mut world, as_of);

    assert!(restore_all(&mut world).is_empty());
    assert!(nodes_with_tasks(&world).is_empty());
    let reason = crate::backups::cluster::status(&world.state).unwrap().volumes.remove(0).reason;
    assert!(reason.contains("survivor has its own"), "{reason}");
}

#[test]
fn standby_copy_of_a_node_that_joins_is_not_passed_over() {
    let mut world = deployed(database(&["data"]));
    back_up_all(&mut world);
    lose_all_nodes(&mut world, 2);
    join(&mut world, 11);
    join_with_data(&mut world, 12, "survivor");

    assert!(restore_all(&mut world).is_empty());
    assert!(nodes_with_tasks(&world).is_empty());
}

/// Deploys a migration of the database and a web server that waits for it, and completes the migration.
fn migrate(world: &mut TestCluster) {
    let mut migration = ServiceSpec { mode: replicas(1).to_job(), ..rolling("migrate", |_| ()) };
    migration.normalize_job_restart();
    migration.depends_on.insert("db".into(), dependency(DependencyCondition::ServiceStarted));
    let mut web = rolling("web", |_| ());
    web.depends_on.insert("migrate".into(), dependency(DependencyCondition::ServiceCompletedSuccessfully));

    world.now = world.now.plus(Duration::from_secs(1));
    world.up(stack([database(&["data"]), migration, web])).unwrap();
    world.converge();
    world.exit(&world.task("migrate"), TaskState::Complete, 0);
    world.finish();
}

fn is_running(world: &TestCluster, key: &str) -> bool {
    world.live(key).iter().any(|task| task.status.state == TaskState::Running)
}

#[test]
fn migration_after_the_backup_runs_between_the_restore_and_the_new_code() {
    let mut world = deployed(database(&["data"]));
    back_up_all(&mut world);
    migrate(&mut world);
    lose_all_nodes(&mut world, 0);

    join(&mut world, 11);
    world.converge();
    assert!(!is_running(&world, "migrate"));
    assert!(!is_running(&world, "web"));

    restore_all(&mut world);
    world.converge();
    assert!(is_running(&world, "migrate"));
    assert!(!is_running(&world, "web"));

    world.exit(&world.task("migrate"), TaskState::Complete, 0);
    world.converge();
    assert!(is_running(&world, "web"));
}

#[test]
fn migration_before_the_backup_does_not_run_again() {
    let mut world = deployed(database(&["data"]));
    migrate(&mut world);
    back_up(&mut world, HOUR, 1);
    lose_all_nodes(&mut world, 0);

    join(&mut world, 11);
    restore_all(&mut world);
    world.finish();
    assert_eq!(world.task("migrate").status.state, TaskState::Complete);
    assert!(is_running(&world, "web"));
}
