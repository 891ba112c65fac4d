//! Tests for which services with exclusive storage a failed release returns.

use std::time::Duration;

use model::{ContainerPhase, FailureAction, Health, NodeState, ReleaseStatus, StorageCheck, Task, TaskId, TaskState};

use super::failed_releases::{app, crash, image, newest, released, start, with_action};
use crate::services::reconcile::tests::revisions::{wait_briefly, with_volume};
use crate::state::Command;
use crate::test_fixture::TestCluster;

/// Returns a cluster in which `v2` has just started, both for `web` and on the volume of `db`.
fn upgrading(action: FailureAction) -> (TestCluster, Task) {
    let services = |image| [with_action(with_volume(app("db", image)), action), app("web", image)];
    let mut world = released(services("v1"));
    start(&mut world, services("v2"));

    let writer = world.live("db").remove(0);
    (world, writer)
}

/// Reports what the node has found, which the managers must have asked for.
fn answer(world: &mut TestCluster, task: &Task, check: StorageCheck) {
    let stored = &world.state.tasks[&task.id];
    assert!(stored.storage_check_since.is_some());

    let state = stored.status.state;
    world.report(task, state, |status| status.storage = check);
    world.converge();
}

fn assert_result(world: &TestCluster, status: ReleaseStatus, db: &str) {
    assert_eq!(newest(world).status, status);
    assert_eq!(newest(world).kept, Vec::from_iter((db == "v2").then_some("shop-db")));
    assert_eq!(world.service("db").spec.container.image, db);
    assert_eq!(image(world, "web"), "v1");
}

#[test]
fn crashed_writer_returns_only_if_no_file_has_changed() {
    for (check, status, db) in [
        (StorageCheck::Unchanged, ReleaseStatus::RolledBack, "v1"),
        (StorageCheck::Changed, ReleaseStatus::Paused, "v2"),
    ] {
        let (mut world, writer) = upgrading(FailureAction::Auto);
        crash(&mut world, "db");
        assert_eq!(newest(&world).status, ReleaseStatus::Running);

        answer(&mut world, &writer, check);
        world.finish();
        assert_result(&world, status, db);
        assert!(world.live("db").iter().all(|task| task.spec.container.image == db));
    }
}

#[test]
fn storage_counts_as_changed_if_its_node_does_not_answer() {
    let (mut world, _) = upgrading(FailureAction::Auto);
    crash(&mut world, "db");
    wait_briefly(&mut world);
    assert_eq!(newest(&world).status, ReleaseStatus::Running);

    world.now = world.now.plus(Duration::from_secs(21));
    world.converge();
    assert_result(&world, ReleaseStatus::Paused, "v2");
}

#[test]
fn writer_that_may_still_write_is_stopped_and_checked_again() {
    let (mut world, writer) = upgrading(FailureAction::Auto);
    world.report(&writer, TaskState::Running, |status| {
        let container = status.container.as_mut().unwrap();
        container.phase = ContainerPhase::Restarting;
        container.restart_count = 1;
    });
    world.converge();
    assert!(world.state.tasks[&writer.id].is_live());

    answer(&mut world, &writer, StorageCheck::UnchangedSoFar);
    assert_eq!(world.live("db"), [], "nothing may start before the second answer");

    answer(&mut world, &writer, StorageCheck::Unchanged);
    assert_result(&world, ReleaseStatus::RolledBack, "v1");
    assert_eq!(image(&world, "db"), "v1");
}

#[test]
fn writer_that_is_upgrading_its_files_is_not_stopped_at_the_deadline() {
    let (mut world, writer) = upgrading(FailureAction::Auto);
    world.run(&writer, Health::Starting);
    world.now = world.now.plus(Duration::from_secs(700));
    world.converge();

    answer(&mut world, &writer, StorageCheck::Changed);
    assert_result(&world, ReleaseStatus::Paused, "v2");
    assert!(world.state.tasks[&writer.id].is_live());
}

#[test]
fn writer_that_works_stays_when_another_service_fails() {
    let (mut world, writer) = upgrading(FailureAction::Auto);
    crash(&mut world, "web");
    world.finish();

    assert_result(&world, ReleaseStatus::RolledBack, "v2");
    assert_eq!(world.live("db"), [writer]);
}

#[test]
fn time_of_one_node_is_not_used_on_another() {
    let (mut world, writer) = upgrading(FailureAction::Auto);
    let db = world.state.services.get_mut(&writer.service).unwrap();
    db.started_on.get_mut(&writer.slot_key()).unwrap().stable_until = world.now;
    let stable_until = |world: &TestCluster| world.service("db").started_on[&writer.slot_key()].stable_until;

    world.run(&writer, Health::Starting);
    assert!(stable_until(&world).is_set());

    let other = world.state.nodes.keys().copied().find(|node| Some(*node) != writer.node);
    let moved = Task { id: TaskId::from_random(7), node: other, ..writer.clone() };
    world.state.put_task(moved.clone());
    world.run(&moved, Health::Starting);
    assert!(!stable_until(&world).is_set());
}

#[test]
fn declared_rollback_needs_no_check() {
    let (mut world, _) = upgrading(FailureAction::Rollback);
    crash(&mut world, "db");

    assert_result(&world, ReleaseStatus::RolledBack, "v1");
}

#[test]
fn writer_that_is_never_prepared_stops_nothing() {
    let mut world = released([with_volume(app("db", "v1"))]);
    let old = world.live("db");
    world.up(crate::test_fixture::stack([with_volume(app("db", "missing"))])).unwrap();
    world.reconcile();

    let new = world.live("db").into_iter().find(|task| task.id != old[0].id).unwrap();
    world.report(&new, TaskState::Rejected, |_| ());
    world.finish();
    assert_eq!(newest(&world).status, ReleaseStatus::RolledBack);
    assert_eq!(world.live("db"), old);
}

#[test]
fn lost_node_does_not_hide_a_start() {
    let mut world = released([with_volume(app("db", "v1"))]);
    world.up(crate::test_fixture::stack([with_volume(app("db", "v2"))])).unwrap();
    let may_start = |task: &Task| task.spec.container.image == "v2" && task.desired == TaskState::Running;
    let writer = (0..10).find_map(|_| {
        world.run_agents();
        world.reconcile();
        world.live("db").into_iter().find(may_start)
    });

    let writer = writer.unwrap();
    let node = writer.node.unwrap();
    world.apply([Command::SetNodeState { node, state: NodeState::Down }]);
    world.apply([Command::OrphanTask { task: writer.id, expected_version: writer.meta.version }]);
    world.finish();
    assert_eq!(newest(&world).kept, ["shop-db"]);

    world.apply([Command::SetNodeState { node, state: NodeState::Ready }]);
    world.finish();
    assert_eq!(image(&world, "db"), "v2");
}
