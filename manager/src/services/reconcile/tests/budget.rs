//! Tests for the availability budget.

use model::{Availability, Health, NodeState, ServiceSpec, TaskState, UpdateOrder, UpdateState};

use super::placement::{running, set_availability, web};
use super::revisions::{serving, status, with_volume};
use crate::state::Command;
use crate::test_fixture::{TestCluster, description, node, replicas, stack};

/// Lets the cluster work without advancing the clock, and returns the lowest number of serving replicas.
fn fewest_serving(world: &mut TestCluster) -> usize {
    let step = |_| {
        world.reconcile();
        let count = serving(world).len();
        world.run_agents();
        count
    };
    (0..30).map(step).min().unwrap()
}

/// Returns a cluster whose drained first node has all replicas.
fn draining(spec: ServiceSpec) -> TestCluster {
    let mut world = running(1, spec);
    world.apply([Command::RegisterNode { node: node(2), description: description() }]);
    set_availability(&mut world, node(1), Availability::Drain);
    world
}

#[test]
fn drain_and_update_share_one_budget() {
    for (min_available, fewest) in [(None, 3), (Some(2), 2), (Some(0), 0)] {
        for updates in [0, 1] {
            let mut world = draining(ServiceSpec { min_available, ..web(4, UpdateOrder::StopFirst) });
            world.update("web", |spec| spec.force_update += updates);
            assert_eq!(fewest_serving(&mut world), fewest);

            let tasks = Vec::from_iter(serving(&world).iter().map(|task| (task.node, task.spec_version)));
            assert_eq!(tasks, [(Some(node(2)), 1 + updates); 4]);
        }
    }
}

#[test]
fn unavailable_replica_is_updated_first() {
    let mut world = running(3, web(3, UpdateOrder::StopFirst));
    world.run(&world.live("web")[2], Health::Starting);
    world.update("web", |spec| spec.force_update += 1);
    assert_eq!(fewest_serving(&mut world), 2);
    assert_eq!(Vec::from_iter(serving(&world).iter().map(|task| task.spec_version)), [2; 3]);
}

/// Returns a cluster in which one of three members waits for its node.
fn degraded() -> TestCluster {
    let mut world = running(3, with_volume(web(3, UpdateOrder::StopFirst)));
    world.apply([Command::SetNodeState { node: node(3), state: NodeState::Down }]);
    world.finish();
    world
}

#[test]
fn update_without_budget_fails_and_names_the_blocker_and_the_override() {
    let mut world = degraded();
    let members = serving(&world);
    world.update("web", |spec| spec.force_update += 1);
    world.finish();

    let status = status(&world, "web");
    assert_eq!(status.state, UpdateState::Paused);
    assert!(status.message.contains("shop-web.3 is unavailable"), "{}", status.message);
    assert!(status.message.contains("--min-available 0"), "{}", status.message);
    assert_eq!(serving(&world), members);

    world.update("web", |spec| spec.min_available = Some(0));
    world.converge();
    world.advance_to_deadline();
    world.converge();
    assert_eq!(Vec::from_iter(serving(&world).iter().map(|task| task.spec_version)), [2; 2]);
}

#[test]
fn drain_without_budget_waits_but_empties_the_node_in_the_end() {
    let mut world = degraded();
    set_availability(&mut world, node(1), Availability::Drain);
    assert_eq!(fewest_serving(&mut world), 2);
    world.finish();
    assert_eq!(serving(&world).len(), 1);
}

#[test]
fn drain_ends_although_every_replacement_fails() {
    let mut world = draining(web(1, UpdateOrder::StartFirst));
    for attempt in 0..10 {
        world.reconcile();
        assert_eq!(serving(&world).len(), usize::from(attempt < 7), "attempt {attempt}");

        let replacement = world.live("web").into_iter().find(|task| task.node == Some(node(2))).unwrap();
        world.report(&replacement, TaskState::Rejected, |_| ());
        world.advance_to_deadline();
    }
}

#[test]
fn minimum_must_permit_an_update_but_does_not_prevent_scaling() {
    let with_minimum = |minimum, order| ServiceSpec { min_available: Some(minimum), ..web(3, order) };
    let deploy = |spec| TestCluster::new(1).up(stack([spec])).map(drop).map_err(|error| error.to_string());
    assert_eq!(deploy(with_minimum(3, UpdateOrder::StartFirst)), Ok(()));
    for spec in [with_minimum(3, UpdateOrder::StopFirst), with_volume(with_minimum(3, UpdateOrder::StartFirst))] {
        assert!(deploy(spec).unwrap_err().contains("to at most 2"));
    }

    let mut world = running(1, with_minimum(2, UpdateOrder::StopFirst));
    world.update("web", |spec| spec.mode = replicas(1));
    world.update("web", |spec| spec.force_update += 1);
    world.finish();
    assert_eq!(status(&world, "web").state, UpdateState::Completed);
}

#[test]
fn update_that_continues_on_failure_without_a_minimum_leaves_no_old_task() {
    let mut spec = ServiceSpec { min_available: Some(0), ..web(2, UpdateOrder::StartFirst) };
    spec.update_config_mut().unwrap().failure_action = model::FailureAction::Continue;
    let mut world = running(2, spec);
    world.update("web", |spec| spec.force_update += 1);

    for slot in [1, 2] {
        world.reconcile();
        let new = world.live("web").into_iter().find(|task| task.slot == slot && task.spec_version == 2).unwrap();
        world.run(&new, Health::Unhealthy);
    }
    world.reconcile();

    assert_eq!(status(&world, "web").state, UpdateState::Completed);
    assert_eq!(Vec::from_iter(world.live("web").iter().map(|task| task.spec_version)), [2; 2]);
}
