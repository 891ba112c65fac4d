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

#[test]
fn only_a_replica_that_keeps_crashing_needs_no_turn() {
    let mut world = ordered(3);
    let old = world.live("web");
    world.update("web", |spec| spec.force_update += 1);
    while !world.live("web").iter().any(|task| task.spec_version == 2 && task.desired == TaskState::Running) {
        world.run_agents();
        world.reconcile();
    }
    assert_eq!(updated_slots(&world), [3]);

    for (slot, restart_count) in [(1, 2), (2, 1)] {
        let task = old.iter().find(|task| task.slot == slot).unwrap();
        let crashed = ContainerStatus { restart_count, ..container(ContainerPhase::Restarting, Health::None) };
        world.report(task, TaskState::Running, |status| status.container = Some(crashed));
    }
    world.reconcile();
    assert_eq!(updated_slots(&world), [1, 3]);
}
