//! Tests for ordered replicas.

use model::{ContainerPhase, ContainerStatus, Health, ServiceSpec, Task, TaskState, UpdateOrder};

use super::placement::{running, web};
use crate::state::Command;
use crate::test_fixture::{STACK, TestCluster, container, replicas};

fn ordered(count: u32) -> TestCluster {
    running(2, ServiceSpec { ordered: true, ..web(count, UpdateOrder::StopFirst) })
}

/// Runs the cluster, and returns each successive set of slots that have a live task for which `counts` is true.
fn stages(world: &mut TestCluster, counts: impl Fn(&Task) -> bool) -> Vec<Vec<u32>> {
    let service = world.service("web").id;
    let mut stages = Vec::new();
    for _ in 0..20 {
        world.reconcile();
        let tasks = world.state.tasks_of(service).filter(|task| task.is_live() && counts(task));
        stages.push(Vec::from_iter(tasks.map(|task| task.slot)));
        world.run_agents();
    }
    stages.dedup();
    stages
}

#[test]
fn replicas_start_upwards_and_are_updated_and_removed_downwards() {
    let mut world = ordered(0);
    world.update("web", |spec| spec.mode = replicas(3));
    assert_eq!(stages(&mut world, |_| true), [vec![1], vec![1, 2], vec![1, 2, 3]]);

    world.update("web", |spec| spec.force_update += 1);
    assert_eq!(stages(&mut world, |task| task.spec_version == 2), [vec![3], vec![2, 3], vec![1, 2, 3]]);
    world.finish();

    let mut removed = world.clone();
    removed.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    assert_eq!(stages(&mut removed, |_| true), [vec![1, 2], vec![1], vec![]]);

    world.update("web", |spec| spec.mode = replicas(1));
    assert_eq!(stages(&mut world, |_| true), [vec![1, 2], vec![1]]);
}

#[test]
fn lost_replicas_are_replaced_together() {
    let mut world = ordered(3);
    for task in world.live("web") {
        world.exit(&task, TaskState::Shutdown, 1);
    }
    world.now = world.now.plus(std::time::Duration::from_secs(60));
    world.reconcile();

    let states = Vec::from_iter(world.live("web").iter().map(|task| (task.desired, task.status.state)));
    assert_eq!(states, [(TaskState::Running, TaskState::Assigned); 3]);
}

#[test]
fn update_repairs_a_first_replica_that_never_served() {
    let mut spec = ServiceSpec { ordered: true, ..web(3, UpdateOrder::StopFirst) };
    spec.container.resources.reservations.memory = u64::MAX / 2;
    let mut world = running(1, spec);
    assert_eq!(world.live("web").len(), 1);

    world.update("web", |spec| spec.container.resources.reservations.memory = 0);
    world.finish();
    assert_eq!(world.live("web").iter().filter(|task| task.status.is_serving()).count(), 3);
}

fn updated_slots(world: &TestCluster) -> Vec<u32> {
    let mut slots = Vec::from_iter(world.live("web").iter().filter(|it| it.spec_version == 2).map(|it| it.slot));
    slots.sort_unstable();
    slots
}

#[test]
fn update_of_unready_replicas_begins_with_only_the_lowest() {
    let mut world = ordered(3);
    for task in world.live("web") {
        world.run(&task, Health::Unready);
    }

    world.update("web", |spec| spec.force_update += 1);
    world.reconcile();
    assert_eq!(updated_slots(&world), [1]);
}

/// Lets `seconds` pass in which the nodes report nothing.
fn wait(world: &mut TestCluster, seconds: u64) {
    world.now = world.now.plus(std::time::Duration::from_secs(seconds));
    world.reconcile();
}

fn crash(world: &mut TestCluster, task: &Task) {
    let crashed = ContainerStatus { restart_count: 2, ..container(ContainerPhase::Restarting, Health::None) };
    world.report(task, TaskState::Running, |status| status.container = Some(crashed));
}

#[test]
fn stuck_update_does_not_spread_to_replicas_that_crash_later() {
    let mut world = ordered(3);
    let old = world.live("web");
    world.update("web", |spec| spec.force_update += 1);
    while !world.live("web").iter().any(|task| task.spec_version == 2 && task.desired == TaskState::Running) {
        world.run_agents();
        world.reconcile();
    }

    for task in old.iter().filter(|task| task.slot != 3) {
        crash(&mut world, task);
    }
    wait(&mut world, 60);
    assert_eq!(updated_slots(&world), [3]);
}

#[test]
fn paused_update_falls_back_even_if_it_has_ended_an_outage() {
    for was_outage in [true, false] {
        // The third replica fits nowhere, so the update pauses at its deadline.
        let mut spec = web(3, UpdateOrder::StopFirst);
        spec.placement.max_replicas = 2;
        spec.min_available = Some(0);
        spec.update_config_mut().unwrap().parallelism = 0;
        let mut world = running(1, spec);
        for task in world.live("web").iter().filter(|task| task.node.is_some() && was_outage) {
            crash(&mut world, task);
        }

        world.update("web", |spec| spec.force_update += 1);
        world.finish();
        assert!(world.service("web").is_paused());

        let new = Vec::from_iter(world.live("web").into_iter().filter(|it| it.spec_version == 2 && it.node.is_some()));
        assert_eq!(new.len(), 2);
        new.iter().for_each(|task| crash(&mut world, task));
        wait(&mut world, 1);

        let fallbacks = world.live("web").into_iter().filter(|task| task.spec_version == 1 && task.slot != 3);
        assert_eq!(fallbacks.count(), 2, "{was_outage}");
    }
}
