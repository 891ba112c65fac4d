//! Tests for global services, which run one task on every eligible node.

use std::collections::BTreeSet;

use model::{
    Availability, NodeDescription, NodeId, NodeSpec, NodeState, RouteSpec, ServiceMode, ServiceSpec, SlotKey, TaskState,
};

use crate::assignment::assignments;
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

pub(super) fn update_node(world: &mut TestCluster, number: u128, change: impl FnOnce(&mut NodeSpec)) {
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
fn task_that_outlasts_an_update_gets_requests_only_while_the_routes_fit_it() {
    type Change = fn(&mut RouteSpec);
    let changes: [(Change, bool); 5] = [
        (|route| route.allow.clear(), false),
        (|route| route.path.clear(), false),
        (|route| route.strip_path = true, false),
        (|route| route.options.answers_forward_auth = Some("/verify".into()), false),
        (|route| route.allow_http = true, true),
    ];
    let mut first = RouteSpec { target: 80, ..RouteSpec::named("a.test/app") };
    first.allow.push("10.0.0.0/8".parse().unwrap());
    first.options.answers_forward_auth = Some("/check".into());

    for (change, fits) in changes {
        for is_separate in [false, true] {
            let mut world = TestCluster::new(2);
            release(&mut world, "first", &first);
            update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);
            if is_separate {
                release(&mut world, "second", &first);
            }

            let mut changed = first.clone();
            change(&mut changed);
            release(&mut world, "second", &changed);
            assert!(reached(&world).contains("second"), "{changed:?}");
            assert_eq!(reached(&world).contains("first"), fits, "{changed:?}");
        }
    }
}

/// Returns the routes that the proxies serve.
fn served(world: &TestCluster) -> Vec<RouteSpec> {
    assignments(&world.state, node(2)).endpoints[&world.service("web").id].routes.clone()
}

#[test]
fn task_that_outlasts_an_update_serves_with_its_own_limits_when_no_other_is_left() {
    let first = RouteSpec { target: 80, allow: vec!["10.0.0.0/8".parse().unwrap()], ..RouteSpec::named("a.test/app") };
    let wider = RouteSpec { path: String::new(), ..first.clone() };

    for (changed, alone) in [
        (RouteSpec { allow: vec!["0.0.0.0/0".parse().unwrap()], ..first.clone() }, vec![first.clone()]),
        (RouteSpec { allow: Vec::new(), ..first.clone() }, vec![first.clone()]),
        (RouteSpec { target: 81, ..first.clone() }, vec![first.clone()]),
        (wider.clone(), vec![wider.closed("a.test"), first.clone()]),
    ] {
        let mut world = TestCluster::new(2);
        release(&mut world, "first", &first);
        update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);
        release(&mut world, "second", &changed);
        release(&mut world, "third", &changed);
        let usual = served(&world);

        world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        assert_eq!(reached(&world), ["first".to_owned()].into(), "the lost task need not be orphaned first");
        world.finish();
        assert_eq!(served(&world), alone);

        world.apply([Command::RegisterNode { node: node(1), description: description() }]);
        world.finish();
        assert_eq!(reached(&world), ["third".to_owned()].into());
        assert_eq!(served(&world), usual);
    }
}

#[test]
fn task_that_outlasts_an_update_gets_requests_again_when_its_routes_return() {
    let first = RouteSpec { target: 80, allow: vec!["10.0.0.0/8".parse().unwrap()], ..RouteSpec::named("a.test") };
    let mut world = TestCluster::new(2);
    release(&mut world, "first", &first);
    update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);

    release(&mut world, "second", &RouteSpec { allow: Vec::new(), ..first.clone() });
    assert!(!reached(&world).contains("first"));
    release(&mut world, "second", &first);
    assert!(reached(&world).contains("first"));
    assert_eq!(world.service("web").leftovers, []);
}

/// Deploys `first`, and then `second` with the same routes while node 2 is paused.
fn with_leftover(route: &RouteSpec) -> TestCluster {
    let mut world = TestCluster::new(2);
    release(&mut world, "first", route);
    update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);
    release(&mut world, "second", route);
    world
}

#[test]
fn task_that_outlasts_an_update_keeps_the_latest_rule_that_it_has_had() {
    let open = RouteSpec { target: 80, ..RouteSpec::named("a.test") };
    let admin = RouteSpec { path: "/admin".into(), allow: vec!["10.0.0.0/8".parse().unwrap()], ..open.clone() };
    let mut world = with_leftover(&open);
    let set_routes = |world: &mut TestCluster, routes: [&RouteSpec; 2]| {
        world.update("web", |spec| spec.routes = routes.map(RouteSpec::clone).into());
        world.finish();
    };

    set_routes(&mut world, [&open, &admin]);
    assert!(reached(&world).contains("first"));
    let [narrower, moved] =
        ["10.1.0.0/16", "192.0.2.0/24"].map(|it| RouteSpec { allow: vec![it.parse().unwrap()], ..admin.clone() });
    for changed in [&narrower, &moved] {
        set_routes(&mut world, [&open, changed]);
        assert!(reached(&world).contains("first"));
    }

    set_routes(&mut world, [&open, &RouteSpec { allow: Vec::new(), ..admin }]);
    assert!(!reached(&world).contains("first"));
    update_node(&mut world, 1, |spec| spec.availability = Availability::Drain);
    assert_eq!(served(&world), [open, moved]);
}

#[test]
fn task_that_outlasts_an_update_keeps_a_later_rule_under_any_name() {
    let parse = |text: &str| {
        let route = |word: &str| RouteSpec {
            target: 80,
            strip_path: word.contains("/v"),
            allow: Vec::from_iter(word.ends_with('!').then(|| "10.0.0.0/8".parse().unwrap())),
            ..RouteSpec::named(word.trim_end_matches('!'))
        };
        Vec::from_iter(text.split_whitespace().map(route))
    };

    for (first, second, third) in [
        ("a.test", "b.test b.test/admin!", "c.test"),
        ("a.test", "b.test b.test/admin!", "b.test b.test/admin! c.test"),
        ("a.test", "b.test b.test/admin!", "a.test"),
        ("a.test", "b.test!", "a.test"),
        ("a.test/v1", "a.test/v2!", "a.test/v1"),
        ("a.test/v1", "a.test/v2 a.test/v2/admin!", "a.test/v3"),
    ] {
        let mut world = with_leftover(&parse(first)[0]);
        for routes in [second, third] {
            world.update("web", |spec| spec.routes = parse(routes));
            world.finish();
        }
        assert_eq!(reached(&world), ["second".to_owned()].into(), "{second} and {third}");
    }
}

#[test]
fn task_that_outlasts_an_update_follows_the_renaming_of_a_stripped_path() {
    for strip_path in [false, true] {
        let old = RouteSpec { target: 80, strip_path, ..RouteSpec::named("a.test/api") };
        let mut world = with_leftover(&old);
        release(&mut world, "second", &RouteSpec { path: "/v2".into(), ..old });
        assert_eq!(reached(&world).contains("first"), strip_path);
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
fn task_that_outlasts_several_updates_gets_no_requests_without_its_access_rule() {
    let open = RouteSpec { target: 80, ..RouteSpec::named("a.test") };
    let private = RouteSpec { allow: vec!["10.0.0.0/8".parse().unwrap()], ..open.clone() };

    for releases_that_keep_the_rule in 0..3 {
        let mut world = TestCluster::new(2);
        release(&mut world, "first", &private);
        update_node(&mut world, 2, |spec| spec.availability = Availability::Pause);
        for number in 0..releases_that_keep_the_rule {
            release(&mut world, &format!("private{number}"), &private);
            assert!(reached(&world).contains("first"));
        }

        for image in ["open", "later"] {
            release(&mut world, image, &open);
            assert_eq!(serving_nodes(&world).len(), 2);
            assert_eq!(reached(&world), [image.to_owned()].into());
        }

        update_node(&mut world, 2, |spec| spec.availability = Availability::Active);
        assert!(world.service("web").unfit_versions.is_empty());
    }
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
    let refused = crate::scheduler::schedule(&world.state).unschedulable;
    let expected = "the task's node is not suitable: not enough memory left for the reservation";
    assert_eq!(refused.into_values().collect::<Vec<_>>(), [expected]);
}
