//! Tests for how failures, drains and scaling move tasks between nodes.

use model::{Availability, NodeId, NodeSpec, NodeState, ServiceSpec, TaskState, UpdateOrder, UpdateState};

use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

fn web(count: u32, order: UpdateOrder) -> ServiceSpec {
    ServiceSpec { mode: replicas(count), ..rolling("web", |update| update.order = order) }
}

fn running(nodes: u128, spec: ServiceSpec) -> TestCluster {
    let mut world = TestCluster::new(nodes);
    world.up(stack([spec])).unwrap();
    world.finish();
    world
}

fn set_availability(world: &mut TestCluster, node: NodeId, availability: Availability) {
    let spec = NodeSpec { availability, ..NodeSpec::default() };
    world.apply([Command::UpdateNode { node, spec, expected_version: world.state.nodes[&node].meta.version }]);
}

#[test]
fn failed_start_is_retried_on_each_node_up_to_the_restart_limit() {
    let (mut world, mut spec) = (TestCluster::new(3), web(1, UpdateOrder::StopFirst));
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
