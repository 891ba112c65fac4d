//! Tests for global services, which run one task on every eligible node.

use std::collections::BTreeSet;

use model::{
    Availability, NodeDescription, NodeId, NodeSpec, NodeState, RouteSpec, ServiceMode, ServiceSpec, SlotKey, TaskState,
};

use crate::nodes::assignment::assignments;
use crate::state::Command;
use crate::test_fixture::{TestCluster, description, node, rolling, service, stack};

fn global_service(nodes: u128) -> TestCluster {
    let mut world = TestCluster::new(nodes);
    world.up(stack([ServiceSpec { mode: ServiceMode::Global, ..rolling("web", |_| ()) }])).unwrap();
    world.finish();
    world
}

fn serving_nodes(world: &TestCluster) -> BTreeSet<NodeId> {
    let serving = world.live("web").into_iter().filter(|task| task.status.is_serving());
    let nodes: Vec<NodeId> = serving.filter_map(|task| task.node).collect();
    let places: BTreeSet<NodeId> = nodes.iter().copied().collect();
    assert_eq!(places.len(), nodes.len(), "two tasks on one node");
    places
}

pub(crate) fn update_node(world: &mut TestCluster, number: u128, change: impl FnOnce(&mut NodeSpec)) {
    let known = world.state.nodes[&node(number)].clone();
    let mut spec = known.spec;
    change(&mut spec);
    world.apply([Command::UpdateNode { node: known.id, spec, expected_version: known.meta.version }]);
    world.finish();
}

#[test]
fn new_nodes_get_a_task_and_drained_nodes_lose_it() {
    let mut world = global_service(2);
    assert_eq!(serving_nodes(&world), [node(1), node(2)].into());
    world.apply([Command::RegisterNode { node: node(3), description: description() }]);
    world.finish();
    assert_eq!(serving_nodes(&world).len(), 3);

    update_node(&mut world, 1, |spec| spec.availability = Availability::Drain);
    assert_eq!(serving_nodes(&world), [node(2), node(3)].into());
    update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);
    assert_eq!(serving_nodes(&world), [node(2), node(3)].into(), "a paused node keeps its task");

    update_node(&mut world, 1, |spec| spec.availability = Availability::Active);
    assert_eq!(serving_nodes(&world).len(), 3);
    assert!(
        world.live("web").iter().all(|task| task.slot_key() == SlotKey::Node(task.node.unwrap()) && task.slot == 0)
    );
}

fn release(world: &mut TestCluster, image: &str, route: &RouteSpec) {
    let mut spec = ServiceSpec { mode: ServiceMode::Global, routes: vec![route.clone()], ..rolling("web", |_| ()) };
    spec.container.image = image.into();
    world.up(stack([spec])).unwrap();
    world.finish();
}

/// Returns the images of the tasks that get requests.
fn reached(world: &TestCluster) -> BTreeSet<String> {
    let endpoint = &assignments(&world.state, node(1)).endpoints[&world.service("web").id];
    let backends = endpoint.backends.iter().filter(|it| it.accepts_requests());
    backends.map(|it| world.state.tasks[&it.task].spec.container.image.clone()).collect()
}

#[test]
fn task_that_outlasts_an_update_gets_no_requests() {
    let open = RouteSpec { target: 80, ..RouteSpec::named("a.test") };
    let private = RouteSpec { allow: vec!["10.0.0.0/8".parse().unwrap()], ..open.clone() };

    for next in [&open, &private] {
        let mut world = TestCluster::new(2);
        release(&mut world, "first", &open);
        update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);

        for image in ["second", "third"] {
            release(&mut world, image, next);
            assert_eq!(serving_nodes(&world).len(), 2);
            assert_eq!(reached(&world), [image.to_owned()].into());
        }
    }
}

#[test]
fn update_does_not_complete_while_every_node_is_paused() {
    let first = RouteSpec { target: 80, ..RouteSpec::named("a.test") };
    let moved = RouteSpec { target: 81, ..first.clone() };
    let mut world = TestCluster::new(1);
    release(&mut world, "first", &first);
    update_node(&mut world, 1, |spec| spec.availability = Availability::Pause);

    release(&mut world, "second", &moved);
    assert!(world.service("web").is_paused());
    assert_eq!(reached(&world), ["first".to_owned()].into());

    update_node(&mut world, 1, |spec| spec.availability = Availability::Active);
    release(&mut world, "second", &moved);
    assert_eq!(reached(&world), ["second".to_owned()].into());
}

#[test]
fn task_of_down_node_is_replaced_when_node_returns() {
    let mut world = global_service(2);
    world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    world.finish();
    assert_eq!(serving_nodes(&world), [node(1)].into());
    let lost = world.live("web").into_iter().find(|task| task.pinned_node == Some(node(2))).unwrap();
    assert_eq!(lost.status.state, TaskState::Orphaned);
    world.apply([Command::RegisterNode { node: node(2), description: description() }]);
    world.finish();
    assert_eq!(serving_nodes(&world).len(), 2);
}

#[test]
fn tasks_follow_node_label_changes() {
    let mut world = TestCluster::new(3);
    let mut spec = ServiceSpec { mode: ServiceMode::Global, ..rolling("web", |_| ()) };
    spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
    world.up(stack([spec])).unwrap();
    world.finish();
    assert!(serving_nodes(&world).is_empty());
    update_node(&mut world, 2, |spec| drop(spec.labels.insert("disk".into(), "ssd".into())));
    assert_eq!(serving_nodes(&world), [node(2)].into());
    update_node(&mut world, 2, |spec| spec.labels.clear());
    assert!(serving_nodes(&world).is_empty());
}

#[test]
fn update_replaces_task_on_every_node() {
    let mut world = global_service(3);
    world.update("web", |spec| spec.container.image = "other".into());
    world.converge();
    let new = |world: &TestCluster| world.live("web").iter().filter(|t| t.spec.container.image == "other").count();
    world.finish();
    assert_eq!((new(&world), serving_nodes(&world).len()), (3, 3));
}

#[test]
fn global_compose_service_runs_on_its_node_with_compose_name() {
    let mut world = TestCluster::new(2);
    let mut spec = ServiceSpec { mode: ServiceMode::Global, ..service("web") };
    spec.placement.node = Some(node(2));
    world.up(stack([spec])).unwrap();
    world.finish();
    assert_eq!((world.task("web").name.as_str(), world.task("web").node), ("shop-web-1", Some(node(2))));
}

#[test]
fn unschedulable_global_task_reports_reason() {
    let mut world = TestCluster::new(1);
    world.apply([Command::RegisterNode { node: node(2), description: NodeDescription::default() }]);
    let mut spec = ServiceSpec { mode: ServiceMode::Global, ..rolling("web", |_| ()) };
    spec.container.resources.reservations.memory = 1000;
    world.up(stack([spec])).unwrap();
    world.finish();
    assert_eq!(serving_nodes(&world), [node(1)].into());
    let refused = crate::scheduling::scheduler::schedule(&world.state).unschedulable;
    let expected = "the task's node is not suitable: not enough memory left for the reservation";
    assert_eq!(refused.into_values().collect::<Vec<_>>(), [expected]);
}
