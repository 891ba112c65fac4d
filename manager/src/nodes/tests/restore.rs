//! Tests for restoring a backup that is older than what the nodes run.

use std::time::Duration;

use api::held_task::{self, HeldTask};
use model::{RaftMember, RestartCondition, ServiceMode, ServiceSpec, TaskId, TaskState};

use crate::nodes::assignment::assignments;
use crate::state::{Command, ForceNewCluster, State, codec};
use crate::test_fixture::{TestCluster, hourly, node, replicas, rolling, stack};

/// Returns a cluster that runs `spec` on its first node, without restarts.
fn running(mut spec: ServiceSpec) -> TestCluster {
    spec.container.restart.condition = RestartCondition::No;
    let mut world = TestCluster::joined();
    world.up(stack([spec])).unwrap();
    world.converge();
    world
}

fn web() -> ServiceSpec {
    rolling("web", |_| ())
}

fn job() -> ServiceSpec {
    ServiceSpec { mode: ServiceMode::GlobalJob, ..rolling("job", |_| ()) }
}

/// Restores `backup`, and returns the tasks that the first node has.
fn restore(world: &mut TestCluster, backup: &State) -> Vec<HeldTask> {
    let held = held_task::report(&assignments(&world.state, node(1)), |_| false);
    let manager = RaftMember { raft: 1, address: "10.0.0.1:2377".into() };
    let seed = ForceNewCluster { node: node(1), key: vec![1], manager, address: "10.0.0.1".into() };

    world.now = world.now.plus(Duration::from_secs(24 * 3600));
    world.state = crate::backups::recovery::restore(backup, seed, world.now).unwrap();
    world.elect(0);
    held
}

fn report(world: &mut TestCluster, number: u128, tasks: Vec<HeldTask>) {
    world.apply([Command::RebuildTasks { node: node(number), tasks }]);
    assert_eq!(codec::decode_state(&codec::encode_state(&world.state)).unwrap().restore, world.state.restore);
    world.converge();
}

#[test]
fn updated_service_returns_to_the_spec_of_the_backup() {
    let mut world = running(web());
    let backup = world.state.clone();
    let old = world.task("web");
    world.update("web", |spec| spec.container.image = "newer".into());
    world.finish();

    let held = restore(&mut world, &backup);
    report(&mut world, 1, held);

    let new = &world.live("web")[0];
    assert_ne!(new.id, old.id);
    assert_eq!(new.spec, old.spec);
    assert!(new.status.is_serving());
    assert!(world.state.restore_differences().concat().contains("runs another version"));
}

#[test]
fn replacement_whose_address_may_belong_to_another_node_is_not_adopted() {
    let mut world = running(web());
    let backup = world.state.clone();
    let held = HeldTask { id: TaskId::from_random(7), ..restore(&mut world, &backup).remove(0) };

    report(&mut world, 1, vec![held.clone()]);

    assert_ne!(world.live("web")[0].id, held.id);
}

#[test]
fn replacement_is_adopted_only_on_the_node_of_the_backup() {
    let mut world = running(ServiceSpec { network: model::NetworkMode::Host, ..web() });
    let backup = world.state.clone();
    let held = restore(&mut world, &backup).remove(0);

    report(&mut world, 9, vec![HeldTask { id: TaskId::from_random(8), ..held.clone() }]);
    report(&mut world, 1, vec![HeldTask { id: TaskId::from_random(7), ..held }]);
    report(&mut world, 1, Vec::new());

    assert_eq!(world.task("web").id, TaskId::from_random(7));
    assert!(assignments(&world.state, node(9)).tasks.is_empty());
}

#[test]
fn job_that_its_node_has_forgotten_does_not_run_again() {
    let mut world = running(job());
    let unfinished = world.state.clone();
    world.exit(&world.task("job"), TaskState::Complete, 0);

    for (backup, result) in [(world.state.clone(), TaskState::Complete), (unfinished, TaskState::Failed)] {
        restore(&mut world, &backup);
        report(&mut world, 1, Vec::new());
        world.finish();

        assert_eq!(world.task("job").status.state, result);
        let assigned = assignments(&world.state, node(1));
        assert_eq!(Vec::from_iter(assigned.tasks.values().map(|task| task.status.state)), [result]);
    }
}

#[test]
fn node_that_loses_its_database_fails_only_its_started_jobs() {
    assert!(!running(web()).state.must_rebuild_tasks(node(1), &[]));

    let mut world = running(job());
    let held = held_task::report(&assignments(&world.state, node(1)), |_| false);
    assert!(!world.state.must_rebuild_tasks(node(1), &held));
    assert!(world.state.must_rebuild_tasks(node(1), &[]));

    report(&mut world, 1, Vec::new());
    world.finish();

    assert_eq!(world.task("job").status.state, TaskState::Failed);
    assert!(!world.state.must_rebuild_tasks(node(1), &[]));
}

#[test]
fn schedule_does_not_catch_up() {
    let mut world = running(hourly(job()));
    let backup = world.state.clone();

    let held = restore(&mut world, &backup);
    report(&mut world, 1, held);

    assert!(world.tasks("job").is_empty());
}

#[test]
fn nothing_is_planned_until_the_nodes_have_reported() {
    let mut world = TestCluster::joined();
    world.up(stack([web()])).unwrap();
    let backup = world.state.clone();

    restore(&mut world, &backup);
    world.converge();
    assert!(world.tasks("web").is_empty());

    report(&mut world, 1, Vec::new());
    assert!(world.task("web").status.is_serving());
}

#[test]
fn singleton_waits_for_old_leases_and_gets_a_higher_token_after_each_restore() {
    let mut world = running(ServiceSpec { singleton: true, ..web() });
    let backup = world.state.clone();

    for _ in 0..2 {
        let token = world.live("web")[0].fencing_token;
        let held = restore(&mut world, &backup);
        report(&mut world, 1, held);
        assert!(world.live("web").is_empty());

        world.finish();
        assert!(world.live("web")[0].fencing_token > token);
    }
}

#[test]
fn singleton_of_a_lost_manager_waits_for_its_lease_in_a_forced_cluster() {
    let mut world = TestCluster::joined();
    world.up(stack([ServiceSpec { singleton: true, ..web() }])).unwrap();
    world.converge();
    let old = world.task("web");
    let mut lost = world.state.nodes[&node(1)].clone();
    lost.spec.role = model::NodeRole::Manager;
    world.state.nodes.insert(lost.id, lost);

    let manager = RaftMember { raft: 2, address: "10.0.0.2:2377".into() };
    let seed = ForceNewCluster { node: node(2), key: vec![2], manager, address: "10.0.0.2".into() };
    let register = Command::RegisterNode { node: node(2), description: crate::test_fixture::description() };
    world.apply([Command::ForceNewCluster(Box::new(seed)), register]);
    world.apply([Command::RebuildTasks { node: node(2), tasks: Vec::new() }]);
    world.converge();
    assert!(world.tasks("web").iter().all(|task| task.id == old.id));

    world.finish();
    assert_eq!(world.live("web")[0].node, Some(node(2)));
}

/// Returns a cluster with a Compose container that a user has stopped.
fn stopped(condition: RestartCondition) -> TestCluster {
    let mut spec = crate::test_fixture::service("web");
    spec.container.restart.condition = condition;
    spec.placement.node = Some(node(1));

    let mut world = TestCluster::joined();
    world.up(stack([spec])).unwrap();
    world.converge();

    let mut task = world.task("web");
    task.intent.stopped = true;
    task.status.container.as_mut().unwrap().started_at = world.now;
    world.state.put_task(task);
    world
}

#[test]
fn service_that_was_stopped_in_the_backup_is_listed() {
    let mut world = stopped(RestartCondition::UnlessStopped);
    let backup = world.state.clone();

    restore(&mut world, &backup);
    assert!(world.state.restore_differences().concat().contains("was not running in the backup"));
}

#[test]
fn service_that_was_idle_in_the_backup_is_not_listed() {
    for is_stopped in [false, true] {
        let mut world = running(ServiceSpec { mode: replicas(0), ..web() });
        let mut backup = world.state.clone();
        let service = backup.services.get_mut(&world.service("web").id).unwrap();
        service.spec.autoscale = Some(model::Autoscale { min: 0, max: 2, ..Default::default() });
        service.scaling.is_stopped = is_stopped;

        restore(&mut world, &backup);
        assert_eq!(world.state.restore_differences().concat().contains("was not running"), is_stopped);
    }
}

#[test]
fn only_restart_always_undoes_a_stop_after_a_boot() {
    use RestartCondition::{Always, UnlessStopped};

    for (condition, boots, is_stopped) in [(Always, 1, false), (Always, 0, true), (UnlessStopped, 1, true)] {
        let mut world = stopped(condition);
        let mut description = world.state.nodes[&node(1)].description.clone();
        description.boot_id += boots;

        world.apply([Command::RegisterNode { node: node(1), description }]);
        assert_eq!(world.task("web").intent.stopped, is_stopped, "{condition:?} {boots}");
    }
}
