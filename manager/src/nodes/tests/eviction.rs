//! Tests for tasks whose node stops being suitable.

use model::{Availability, NodeDescription, NodeId, ServiceMode, ServiceSpec, TaskState, UpdateOrder, UpdateState};

use crate::services::reconcile::evacuation;
use crate::services::reconcile::tests::global::update_node;
use crate::services::reconcile::tests::placement::{running, set_availability, web};
use crate::state::Command;
use crate::test_fixture::{TestCluster, description, node, stack};

/// Returns the node of each serving task, sorted.
fn serving(world: &TestCluster) -> Vec<NodeId> {
    let mut nodes: Vec<_> =
        world.live("web").iter().filter(|it| it.status.is_serving()).filter_map(|it| it.node).collect();
    nodes.sort();
    nodes
}

fn require_node(world: &mut TestCluster, number: u128) {
    world
        .update("web", |spec| spec.placement.constraints = vec![format!("node.id=={}", node(number)).parse().unwrap()]);
}

#[test]
fn new_constraint_moves_only_excluded_tasks_one_at_a_time() {
    let mut world = running(2, web(6, UpdateOrder::StopFirst));
    set_availability(&mut world, node(1), Availability::Pause);
    require_node(&mut world, 2);
    for _ in 0..12 {
        world.reconcile();
        assert!(serving(&world).len() >= 5);
        world.run_agents();
    }
    world.finish();
    assert_eq!((serving(&world), world.tasks("web").len()), (vec![node(2); 6], 9));
    assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::Completed);
}

#[test]
fn unsatisfiable_constraint_does_not_stop_the_service() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = running(1, web(3, order));
        require_node(&mut world, 9);
        world.finish();
        assert_eq!(serving(&world).len(), 3);
        require_node(&mut world, 1);
        world.finish();
        assert_eq!((serving(&world).len(), world.live("web").len()), (3, 3));
    }
}

#[test]
fn label_change_evicts_by_current_constraints_unless_the_node_is_paused() {
    let mut world = running(2, web(1, UpdateOrder::StopFirst));
    let task = world.task("web");
    for constraint in ["node.labels.a!=x", "node.labels.b!=x"] {
        world.update("web", |spec| spec.placement.constraints = vec![constraint.parse().unwrap()]);
    }
    update_node(&mut world, 1, |spec| spec.labels = [("a".into(), "x".into())].into());
    update_node(&mut world, 1, |spec| spec.availability = Availability::Pause);
    update_node(&mut world, 1, |spec| spec.labels = [("b".into(), "x".into())].into());
    assert_eq!(world.task("web"), task);
    update_node(&mut world, 1, |spec| spec.availability = Availability::Active);
    assert_eq!(serving(&world), [node(2)]);
}

#[test]
fn node_that_loses_resources_keeps_only_the_tasks_that_fit() {
    let full = || NodeDescription { generic: [("gpu".into(), 3)].into(), ..description() };
    for description in [
        NodeDescription { memory: 1, ..full() },
        NodeDescription { nano_cpus: 1, ..full() },
        NodeDescription { generic: [("gpu".into(), 1)].into(), ..full() },
    ] {
        let mut world = TestCluster::new(0);
        let mut spec = web(3, UpdateOrder::StopFirst);
        let reserved = &mut spec.container.resources.reservations;
        (reserved.memory, reserved.nano_cpus, reserved.generic) = (1, 1, [("gpu".into(), 1)].into());
        world.apply([Command::RegisterNode { node: node(1), description: full() }]);
        world.up(stack([spec])).unwrap();
        world.finish();
        world.exit(&world.live("web")[0], TaskState::Complete, 0);
        world.apply([Command::RegisterNode { node: node(2), description: full() }]);
        world.apply([Command::RegisterNode { node: node(1), description }]);
        world.finish();
        assert_eq!(serving(&world), [node(1), node(2)]);
    }
}

#[test]
fn drain_does_not_wait_for_the_update_delay() {
    let mut world = running(3, web(3, UpdateOrder::StopFirst));
    world.update("web", |spec| {
        spec.force_update += 1;
        spec.update_config_mut().unwrap().delay = std::time::Duration::from_secs(3600);
    });
    world.converge();
    set_availability(&mut world, node(3), Availability::Drain);
    world.converge();
    assert!(serving(&world).len() == 3);
    assert!(!serving(&world).contains(&node(3)));
}

#[test]
fn new_leader_replaces_replicas_and_deletes_global_tasks_of_a_removed_node() {
    for (mode, count) in [(ServiceMode::Replicated { replicas: 2 }, 2), (ServiceMode::Global, 1)] {
        let mut world = running(2, ServiceSpec { mode, ..web(0, UpdateOrder::StopFirst) });
        world.apply([Command::RemoveNode { node: node(1), force: true, volumes: Default::default() }]);
        world.elect(0);
        world.finish();
        assert_eq!((serving(&world), world.live("web").len()), (vec![node(2); count], count));
    }
}

fn announce_shutdown(world: &mut TestCluster, node: NodeId) {
    let mut description = world.state.nodes[&node].description.clone();
    description.conditions.stopping = true;
    world.apply([Command::RegisterNode { node, description }]);
}

#[test]
fn replicas_leave_a_stopping_node() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = running(2, web(4, order));
        announce_shutdown(&mut world, node(1));
        assert!(evacuation::is_in_progress(&world.state, node(1)));

        world.finish();
        assert_eq!(serving(&world), [node(2); 4]);
        assert!(!evacuation::is_in_progress(&world.state, node(1)));
        assert_eq!(world.state.nodes[&node(1)].spec.availability, Availability::Active);
    }
}

#[test]
fn stopping_node_keeps_replicas_that_fit_nowhere_else() {
    for nodes in [1, 2] {
        let mut spec = web(2, UpdateOrder::StopFirst);
        spec.placement.constraints = vec![format!("node.id=={}", node(1)).parse().unwrap()];
        let mut world = running(nodes, spec);
        let before = world.tasks("web");

        announce_shutdown(&mut world, node(1));
        assert!(!evacuation::is_in_progress(&world.state, node(1)));
        world.finish();
        assert_eq!(world.tasks("web"), before);
    }
}

#[test]
fn evacuation_does_not_wait_for_a_replacement_on_a_stopping_node() {
    let mut world = running(2, web(2, UpdateOrder::StartFirst));
    announce_shutdown(&mut world, node(1));
    world.reconcile();
    assert!(evacuation::is_in_progress(&world.state, node(1)));

    announce_shutdown(&mut world, node(2));
    assert!(!evacuation::is_in_progress(&world.state, node(1)));
}

#[test]
fn replicas_of_a_stopping_node_move_to_a_node_that_arrives_later() {
    let mut world = running(1, web(1, UpdateOrder::StopFirst));
    announce_shutdown(&mut world, node(1));
    world.finish();

    world.apply([Command::RegisterNode { node: node(2), description: description() }]);
    world.finish();
    assert_eq!(serving(&world), [node(2)]);
}
