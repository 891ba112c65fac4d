//! Tests for how failures, drains and scaling move tasks between nodes.

use model::{Availability, NodeId, NodeSpec, NodeState, ServiceSpec, TaskState, UpdateOrder, UpdateState};

use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

pub(crate) fn web(count: u32, order: UpdateOrder) -> ServiceSpec {
    ServiceSpec { mode: replicas(count), ..rolling("web", |update| update.order = order) }
}

pub(crate) fn running(nodes: u128, spec: ServiceSpec) -> TestCluster {
    let mut world = TestCluster::new(nodes);
    world.up(stack([spec])).unwrap();
    world.finish();
    world
}

pub(crate) fn set_availability(world: &mut TestCluster, node: NodeId, availability: Availability) {
    let spec = NodeSpec { availability, ..NodeSpec::default() };
    world.apply([Command::UpdateNode { node, spec, expected_version: world.state.nodes[&node].meta.version }]);
}

#[test]
fn failed_start_is_retried_on_each_node_up_to_the_restart_limit() {
    let mut world = TestCluster::new(3);
    let mut spec = web(1, UpdateOrder::StopFirst);
    spec.container.restart.max_attempts = Some(3);
    world.up(stack([spec])).unwrap();
    for expected in [1, 2, 3, 1] {
        world.reconcile();
        let task = world.live("web").remove(0);
        assert_eq!((task.node, task.status.state), (Some(node(expected)), TaskState::Assigned));
        world.report(&task, TaskState::Failed, |_| ());
        world.advance_to_deadline();
    }

    world.finish();
    assert_eq!(world.live("web")[0].status.state, TaskState::Failed);
}

#[test]
fn stop_first_drain_never_runs_two_tasks() {
    let mut world = running(2, web(1, UpdateOrder::StopFirst));
    set_availability(&mut world, node(1), Availability::Drain);
    for _ in 0..5 {
        world.reconcile();
        let may_run = |task: &&model::Task| task.desired >= TaskState::Running && !task.status.state.is_terminal();
        assert!(world.tasks("web").iter().filter(may_run).count() <= 1);
        world.run_agents();
    }
    assert!(world.live("web").iter().all(|task| task.node == Some(node(2)) && task.status.is_serving()));
}

#[test]
fn paused_update_moves_old_tasks_with_their_old_spec() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = running(3, web(3, order));
        world.update("web", |spec| spec.container.image = "broken".into());
        world.reconcile();
        let new = world.live("web").into_iter().find(|task| task.spec_version == 2).unwrap();
        world.report(&new, TaskState::Rejected, |_| ());
        world.converge();
        assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::Paused);

        set_availability(&mut world, node(1), Availability::Drain);
        world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
        world.converge();
        let serving = world.live("web").into_iter().filter(|task| task.status.is_serving());
        assert_eq!(serving.map(|task| (task.node, task.spec_version)).collect::<Vec<_>>(), [(Some(node(3)), 1); 3]);
    }
}

#[test]
fn start_first_stops_a_predecessor_only_if_that_makes_room() {
    let mut spec = web(2, UpdateOrder::StartFirst);
    spec.placement.max_replicas = 1;
    let mut world = running(2, spec);
    world.update("web", |spec| spec.force_update += 1);
    world.finish();
    assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::Completed);
    world.update("web", |spec| spec.container.resources.reservations.memory = u64::MAX / 2);
    world.finish();
    assert_eq!(world.live("web").iter().filter(|task| task.status.is_serving()).count(), 2);
}

/// Scales `web` and returns its slots.
fn scale(world: &mut TestCluster, count: u32) -> Vec<u32> {
    world.update("web", |spec| spec.mode = replicas(count));
    world.converge();
    world.live("web").iter().map(|task| task.slot).collect()
}

#[test]
fn scaling_down_keeps_serving_tasks_and_their_spread() {
    let mut world = running(3, web(0, UpdateOrder::StopFirst));
    for (availability, count) in [(Availability::Pause, 3), (Availability::Active, 9)] {
        [2, 3].into_iter().for_each(|number| set_availability(&mut world, node(number), availability));
        scale(&mut world, count);
    }

    let mut named = world.clone();
    named.update("web", |spec| spec.container.hostname = Some("web-{{.Task.Slot}}".into()));
    assert_eq!(scale(&mut named, 3), [1, 2, 3]);
    assert_eq!(scale(&mut world, 3), [1, 4, 5]);
    assert_eq!(scale(&mut world, 4), [1, 2, 4, 5]);

    world.exit(&world.live("web")[0], TaskState::Failed, 1);
    assert_eq!(scale(&mut world, 1), [2]);
}

#[test]
fn global_tasks_get_resources_before_replicas() {
    let mut specs =
        [rolling("api", |_| ()), ServiceSpec { mode: model::ServiceMode::Global, ..rolling("web", |_| ()) }];
    specs.iter_mut().for_each(|spec| spec.container.resources.reservations.nano_cpus = 3_000_000_000);
    let mut world = TestCluster::new(1);
    world.up(stack(specs)).unwrap();
    world.finish();
    assert_eq!(["api", "web"].map(|key| world.task(key).node), [None, Some(node(1))]);
}

#[test]
fn nested_preferences_stay_balanced_when_scaling_up() {
    let mut spec = web(0, UpdateOrder::StopFirst);
    spec.placement.preferences = ["node.labels.zone", "node.labels.rack"].map(|it| it.parse().unwrap()).into();
    spec.placement.max_replicas = 5;
    let mut world = running(4, spec);
    for (number, zone, rack) in [(1, "a", "1"), (2, "b", "1"), (3, "b", "2"), (4, "b", "2")] {
        let labels = [("zone".into(), zone.into()), ("rack".into(), rack.into())];
        super::global::update_node(&mut world, number, |spec| spec.labels = labels.into());
    }

    for (count, expected) in [(8, [4, 2, 1, 1]), (13, [5, 4, 2, 2])] {
        scale(&mut world, count);
        assert_eq!([1, 2, 3, 4].map(|number| world.state.tasks_on(node(number)).count()), expected);
    }
}

#[test]
fn unassigned_tasks_are_deleted_by_updates_scaling_and_removal() {
    let mut spec = web(2, UpdateOrder::StopFirst);
    spec.container.resources.reservations.memory = u64::MAX / 2;
    let mut world = running(1, spec);
    let mut removed = world.clone();
    removed.apply([Command::RemoveStack { stack: crate::test_fixture::STACK.into(), services: Vec::new() }]);
    removed.reconcile();
    assert!(removed.state.tasks.is_empty());
    assert!(removed.state.services.is_empty());

    scale(&mut world, 1);
    world.update("web", |spec| spec.container.resources.reservations.memory = 0);
    world.finish();
    assert!(world.task("web").status.is_serving());
}

#[test]
fn retry_delay_and_limit_survive_elections_without_task_history() {
    for mode in [replicas(1), model::ServiceMode::Global] {
        let mut world = TestCluster::new(1);
        let mut spec = ServiceSpec { mode, ..web(0, UpdateOrder::StopFirst) };
        world.state.cluster_mut().spec.task_history = 0;
        spec.container.restart.max_attempts = Some(2);
        world.up(stack([spec])).unwrap();

        for is_retried in [true, true, false] {
            world.reconcile();
            world.report(&world.task("web"), TaskState::Rejected, |_| ());
            world.elect(0);
            world.reconcile();
            let rejected = world.task("web");
            assert_eq!(rejected.status.state, TaskState::Rejected);

            world.advance_to_deadline();
            world.reconcile();
            assert_eq!(world.task("web").id != rejected.id, is_retried);
        }

        world.update("web", |spec| spec.force_update += 1);
        world.finish();
        assert!(world.task("web").status.is_serving());
        assert!(world.task("web").failed_attempts == 0);
    }
}
