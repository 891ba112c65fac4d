//! Tests of placement on nodes that have conditions.

use model::{ClusterSpec, ServiceMode, ServiceSpec};

use crate::state::Command;
use crate::test_fixture::{TestCluster, node, replicas, rolling, stack};

fn set_pressure(world: &mut TestCluster, number: u128, is_active: bool) {
    let mut description = world.state.nodes[&node(number)].description.clone();
    description.conditions.disk_pressure = is_active;
    world.apply([Command::RegisterNode { node: node(number), description }]);
    world.finish();
}

/// Deploys four replicas on two nodes, of which the first is under disk pressure.
fn deploy(change: impl FnOnce(&mut ServiceSpec)) -> TestCluster {
    let mut world = TestCluster::new(2);
    set_pressure(&mut world, 1, true);
    let mut web = ServiceSpec { mode: replicas(4), ..rolling("web", |_| ()) };
    change(&mut web);
    world.up(stack([web])).unwrap();
    world.finish();
    world
}

fn spread(world: &TestCluster) -> [usize; 2] {
    [1, 2].map(|number| world.state.tasks_on(node(number)).filter(|task| task.is_live()).count())
}

#[test]
fn node_with_a_condition_gets_only_tasks_that_fit_nowhere_else() {
    assert_eq!(spread(&deploy(|_| ())), [0, 4]);
    assert_eq!(spread(&deploy(|web| web.placement.preferences = vec!["node.id".parse().unwrap()])), [0, 4]);
    assert_eq!(spread(&deploy(|web| web.placement.max_replicas = 3)), [1, 3]);
    assert_eq!(spread(&deploy(|web| web.placement.node = Some(node(1)))), [4, 0]);
    assert_eq!(spread(&deploy(|web| web.mode = ServiceMode::Global)), [1, 1]);
}

#[test]
fn end_of_a_condition_triggers_auto_rebalance_and_its_start_evicts_nothing() {
    let mut world = deploy(|_| ());
    let spec = ClusterSpec { rebalance: true, ..world.state.cluster.as_ref().unwrap().spec.clone() };
    world.apply([Command::UpdateCluster { spec }]);
    for is_active in [false, true] {
        set_pressure(&mut world, 1, is_active);
        assert_eq!(spread(&world), [2, 2]);
    }
}

#[test]
fn node_whose_assignments_fail_is_not_ready_and_gets_no_tasks() {
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("web", |_| ())])).unwrap();

    for (has_failed, state, tasks) in [(true, model::NodeState::Unknown, 0), (false, model::NodeState::Ready, 1)] {
        let mut description = world.state.nodes[&node(1)].description.clone();
        description.conditions.assignments_failed = has_failed;
        world.apply([Command::RegisterNode { node: node(1), description }]);
        world.reconcile();

        assert_eq!(world.state.nodes[&node(1)].shown_state(), state);
        assert_eq!(spread(&world), [tasks, 0]);
    }
}
