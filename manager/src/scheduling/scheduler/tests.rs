//! Tests of task placement and of the reasons reported for unschedulable tasks.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeDescription, NodeId, NodeState, ServiceSpec, TaskState, UpdateOrder};

use super::schedule;
use crate::state::Command;
use crate::test_fixture::{NET, TestCluster, network, node, replicas, rolling, service, stack};

fn counts(world: &TestCluster) -> BTreeMap<NodeId, usize> {
    world.state.nodes.keys().map(|node| (*node, world.state.tasks_on(*node).count())).collect()
}

/// Returns the reason reported for the first unschedulable task.
fn reason(world: &TestCluster) -> String {
    schedule(&world.state).unschedulable.into_values().next().unwrap()
}

#[test]
fn tasks_spread_over_the_nodes() {
    let mut world = TestCluster::new(3);
    world.up(stack([ServiceSpec { mode: replicas(7), ..service("web") }])).unwrap();
    world.reconcile();
    let mut spread: Vec<usize> = counts(&world).into_values().collect();
    spread.sort_unstable();
    assert_eq!(spread, [2, 2, 3]);
    world.apply([Command::RegisterNode { node: node(4), description: NodeDescription::default() }]);
    world.up(stack([ServiceSpec { mode: replicas(9), ..service("web") }])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world)[&node(4)], 2, "new tasks go to the least loaded node");
}

#[test]
fn tasks_stay_spread_during_rolling_updates() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for preferences in [Vec::new(), vec!["node.id".parse().unwrap()]] {
            let mut world = TestCluster::new(3);
            let mut web = ServiceSpec { mode: replicas(3), ..rolling("web", |update| update.order = order) };
            web.placement.preferences = preferences;
            world.up(stack([web])).unwrap();
            world.finish();

            for image in ["one", "two", "three"] {
                world.update("web", |spec| spec.container.image = image.into());
                world.finish();
                let live = world.tasks("web").into_iter().filter(|task| task.is_live());
                let nodes: BTreeSet<_> = live.filter_map(|task| task.node).collect();
                assert_eq!(nodes.len(), 3, "{order} {image}");
            }
        }
    }
}

#[test]
fn node_without_image_counts_as_one_extra_task() {
    let mut world = TestCluster::new(3);
    let of = |key: &str, image: &str| {
        let mut spec = service(key);
        spec.container.image = image.into();
        spec
    };

    let mut first = of("first", "shop@1");
    first.placement.node = Some(node(3));
    let mut services = vec![first];
    world.up(stack(services.clone())).unwrap();
    world.converge();

    // Node 3 has the image and one task. The other nodes would have to pull the image.
    services.push(of("second", "shop@1"));
    world.up(stack(services.clone())).unwrap();
    world.converge();
    assert_eq!(world.task("second").node, Some(node(1)), "the image only offsets one task, so the nodes tie");

    services.push(of("third", "other"));
    world.up(stack(services.clone())).unwrap();
    world.converge();
    assert_eq!(world.task("third").node, Some(node(2)));

    services.push(of("fourth", "shop@1"));
    world.up(stack(services.clone())).unwrap();
    world.converge();
    assert_eq!(
        world.task("fourth").node,
        Some(node(1)),
        "among nodes with one task each, the first with the image wins"
    );
    assert!(counts(&world).into_values().all(|count| count <= 2), "tasks do not crowd onto nodes with the image");

    // The node that built an image has it before any task runs there.
    let digest = "ab".repeat(32);
    let description =
        NodeDescription { images: [digest[..12].to_owned()].into(), ..crate::test_fixture::description() };
    world.apply([Command::RegisterNode { node: node(3), description }]);
    services.push(of("fifth", &format!("built:1@sha256:{digest}")));
    world.up(stack(services)).unwrap();
    world.converge();
    assert_eq!(world.task("fifth").node, Some(node(3)));
}

#[test]
fn terminated_tasks_do_not_count_as_load() {
    let mut world = TestCluster::new(2);
    world.up(stack([ServiceSpec { mode: replicas(4), ..service("job") }])).unwrap();
    world.converge();
    for task in world.state.tasks_on(node(1)).cloned().collect::<Vec<_>>() {
        world.exit(&task, TaskState::Complete, 0);
    }
    world.up(stack([service("web")])).unwrap();
    world.reconcile();
    assert_eq!(world.task("web").node, Some(node(1)));
}

#[test]
fn pinned_service_runs_only_on_its_node() {
    let mut world = TestCluster::new(3);
    let mut web = ServiceSpec { mode: replicas(4), ..service("web") };
    web.placement.node = Some(node(2));
    world.up(stack([web])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world)[&node(2)], 4);

    world.apply([Command::SetNodeState { node: node(2), state: NodeState::Down }]);
    let mut db = service("db");
    db.placement.node = Some(node(2));
    world.up(stack([db])).unwrap();
    world.reconcile();

    let expected = "no suitable node (1 node: down; 2 nodes: project is pinned to another node)";
    assert_eq!(reason(&world), expected);
}

#[test]
fn resource_reservations_are_enforced() {
    let mut world = TestCluster::new(2);
    let mut web = ServiceSpec { mode: replicas(5), ..service("web") };
    web.container.resources.reservations.nano_cpus = 2_000_000_000;
    world.up(stack([web.clone()])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world).into_values().collect::<Vec<_>>(), [2, 2]);
    assert_eq!(reason(&world), "no suitable node (2 nodes: not enough CPU left for the reservation)");

    let mut db = service("db");
    db.container.resources.reservations.memory = 9_000_000_000;
    world.up_with(stack([db]), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
    assert_eq!(reason(&world), "no suitable node (2 nodes: not enough memory left for the reservation)");
}

#[test]
fn missing_or_unready_nodes_are_reported() {
    let mut world = TestCluster::new(0);
    world.up(stack([service("web")])).unwrap();
    world.reconcile();
    assert_eq!(reason(&world), "no node has joined yet");
    world.apply([Command::RegisterNode { node: node(1), description: NodeDescription::default() }]);
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Unknown }]);
    world.reconcile();
    assert_eq!(reason(&world), "no suitable node (1 node: no heartbeat since this manager started)");
    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Ready }]);
    world.converge();
    assert_eq!(world.task("web").status.state, TaskState::Running);
}

#[test]
fn node_needs_address_block_on_task_networks() {
    let mut world = TestCluster::new(2);
    let pinned = |key: &str, id| {
        let mut spec = service(key);
        spec.placement.node = Some(node(id));
        spec
    };

    let mut app = stack([pinned("a", 1)]);
    app.networks = vec![network(NET, &["10.1.0.0/29"])];
    world.up(app.clone()).unwrap();
    world.reconcile();
    app.services.push(pinned("b", 2));
    world.up(app).unwrap();
    world.reconcile();

    let why = "no suitable node (1 node: network shop_default has no addresses left; give it a larger subnet; \
               1 node: project is pinned to another node)";
    assert_eq!(reason(&world), why);
}

#[test]
fn exhausted_address_pool_is_reported() {
    let mut world = TestCluster::new(1);
    let pool = model::AddressPool { base: "10.9.0.0/24".parse().unwrap(), prefix: 24 };
    world.state.cluster_mut().address_pools = vec![pool];
    world.reconcile();
    world.up(stack([service("web")])).unwrap();
    world.reconcile();

    let why = reason(&world);
    assert!(
        why.starts_with(
            "network shop_default has no subnet because the cluster's address pools are exhausted (10.9.0.0/24 split into /24 subnets)"
        ),
        "{why}"
    );
}

fn label(world: &mut TestCluster, number: u128, key: &str, value: &str) {
    let known = world.state.nodes[&node(number)].clone();
    let mut spec = known.spec;
    spec.labels.insert(key.into(), value.into());
    world.apply([Command::UpdateNode { node: known.id, spec, expected_version: known.meta.version }]);
}

#[test]
fn spreading_a_service_takes_priority_over_total_node_load() {
    let mut world = TestCluster::new(2);
    let mut big = ServiceSpec { mode: replicas(6), ..service("big") };
    big.placement.node = Some(node(1));
    world.up(stack([big])).unwrap();
    world.converge();
    world.up(stack([ServiceSpec { mode: replicas(4), ..service("web") }])).unwrap();
    world.reconcile();
    assert_eq!(world.tasks("web").iter().filter(|task| task.node == Some(node(1))).count(), 2);
}

#[test]
fn constraints_are_enforced_and_reported() {
    let mut world = TestCluster::new(3);
    label(&mut world, 2, "disk", "ssd");
    let mut web = ServiceSpec { mode: replicas(4), ..service("web") };
    web.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
    world.up(stack([web.clone()])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world)[&node(2)], 4);

    let mut db = service("db");
    db.placement.constraints = vec!["node.hostname!=".to_owned() + "x", "node.role==worker".into()]
        .into_iter()
        .map(|text: String| text.parse().unwrap())
        .collect();
    world.up(stack([db])).unwrap();
    world.reconcile();
    assert_eq!(reason(&world), "no suitable node (3 nodes: constraint node.role==worker not met)");
}

#[test]
fn max_replicas_per_node_is_enforced() {
    let mut world = TestCluster::new(2);
    let mut web = ServiceSpec { mode: replicas(5), ..service("web") };
    web.placement.max_replicas = 2;
    world.up(stack([web])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world).into_values().collect::<Vec<_>>(), [2, 2]);
    assert!(reason(&world).contains("2 nodes: max replicas per node (2) reached"));
}

#[test]
fn tasks_are_spread_over_racks_before_nodes() {
    let mut world = TestCluster::new(3);
    label(&mut world, 1, "rack", "a");
    label(&mut world, 2, "rack", "a");
    label(&mut world, 3, "rack", "b");
    let mut web = ServiceSpec { mode: replicas(8), ..service("web") };
    web.placement.preferences = vec!["node.labels.rack".parse().unwrap()];
    world.up(stack([web])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world).into_values().collect::<Vec<_>>(), [2, 2, 4]);
}

#[test]
fn generic_resources_and_host_ports_limit_placement() {
    let mut world = TestCluster::new(1);
    let mut description = crate::test_fixture::description();
    description.generic.insert("gpu".into(), 3);
    world.apply([Command::RegisterNode { node: node(2), description }]);
    let mut web = ServiceSpec { mode: replicas(2), ..service("web") };
    web.container.resources.reservations.generic.insert("gpu".into(), 2);
    world.up(stack([web])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world).into_values().collect::<Vec<_>>(), [0, 1]);
    assert_eq!(reason(&world), "no suitable node (2 nodes: not enough gpu left for the reservation)");

    let mut world = TestCluster::new(2);
    let mut web = ServiceSpec { mode: replicas(3), ..service("web") };
    web.ports = vec![model::PortSpec { mode: model::PublishMode::Host, ..crate::test_fixture::port(Some(80)) }];
    world.up(stack([web])).unwrap();
    world.reconcile();
    assert_eq!(counts(&world).into_values().collect::<Vec<_>>(), [1, 1]);
    assert_eq!(reason(&world), "no suitable node (2 nodes: host port 80/tcp is already in use)");
}

/// Returns a cluster whose node 1 is x86_64, and whose node 2 is aarch64.
fn mixed_cluster() -> TestCluster {
    let mut world = TestCluster::new(0);
    for (id, architecture) in [(1, "x86_64"), (2, "aarch64")] {
        let os = "linux".into();
        let architecture = architecture.into();
        let description = NodeDescription { os, architecture, ..crate::test_fixture::description() };
        world.apply([Command::RegisterNode { node: node(id), description }]);
    }
    world
}

#[test]
fn global_service_has_tasks_only_where_its_image_runs() {
    for (platform, expected) in [("linux/amd64", 1), ("linux/386", 1), ("linux/arm64", 2)] {
        let mut world = mixed_cluster();
        let mut spec = ServiceSpec { mode: model::ServiceMode::Global, ..rolling("web", |_| {}) };
        spec.placement.platforms = vec![platform.into()];
        world.up(stack([spec])).unwrap();
        world.converge();

        let nodes: Vec<_> = world.tasks("web").iter().map(|task| task.node).collect();
        assert_eq!(nodes, [Some(node(expected))], "{platform}");

        world.update("web", |spec| {
            spec.container.image = "other".into();
            spec.placement.platforms = vec!["linux/s390x".into()];
        });
        assert!(world.service("web").may_run_on(world.state.nodes.get(&node(expected)).unwrap()), "{platform}");
    }
}

#[test]
fn node_platform_must_match_image() {
    let mut world = mixed_cluster();
    let of = |key: &str, platform: &str| {
        let mut spec = service(key);
        spec.placement.platforms = vec![platform.into()];
        spec
    };

    world.up(stack([of("web", "linux/arm64"), of("db", "linux/s390x")])).unwrap();
    world.reconcile();
    assert_eq!(world.task("web").node, Some(node(2)));
    let expected = "no suitable node (1 node: image supports linux/s390x, not linux/aarch64; \
                    1 node: image supports linux/s390x, not linux/x86_64)";
    assert_eq!(reason(&world), expected);
}
