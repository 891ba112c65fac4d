//! Tests for what a node's assignments include and exclude.

use std::collections::BTreeMap;

use model::{
    AttachmentSpec, Health, MeshKey, NetworkMode, RootCa, SecretData, ServiceSpec, Stack, StandaloneEndpoint,
    TaskState, WireGuardEndpoint,
};

use super::{AffectedNodes, assignments};
use crate::state::{Command, IntentAction};
use crate::test_fixture::{
    NET, TestCluster, config, config_file, container, network, node, on, port, replicas, rolling, secret, secret_file,
    service, stack,
};

/// Builds a cluster with service `a` on node 1 and `b` on node 2. Each has a separate network, secret and config.
fn isolated_services() -> TestCluster {
    let spec = |key: &str, id| {
        let mut spec = service(key);
        spec.placement.node = Some(node(id));
        spec.network = model::NetworkMode::Networks(vec![on(&format!("shop_{key}"))]);
        spec.container.secrets = vec![secret_file(&format!("{key}_key"))];
        spec.container.configs = vec![config_file(&format!("{key}_conf"))];
        spec
    };

    let app = Stack {
        networks: vec![network("shop_a", &[]), network("shop_b", &[])],
        secrets: vec![secret("a_key", "a"), secret("b_key", "b")],
        configs: vec![config("a_conf", "a"), config("b_conf", "b")],
        ..stack([spec("a", 1), spec("b", 2)])
    };

    let mut world = TestCluster::new(3);
    world.up(app).unwrap();
    world.converge();
    world
}

#[test]
fn node_receives_only_what_its_tasks_need() {
    let world = isolated_services();
    let result = assignments(&world.state, node(1));
    assert_eq!(result.tasks.keys().copied().collect::<Vec<_>>(), [world.task("a").id]);
    assert_eq!(result.secrets.values().map(model::SecretData::reveal).collect::<Vec<_>>(), [b"a"]);
    assert_eq!(result.configs.values().map(|data| data.as_slice()).collect::<Vec<_>>(), [b"a"]);

    let mut networks: Vec<&str> = result.networks.values().map(|network| network.name.as_str()).collect();
    networks.sort_unstable();
    assert_eq!(networks, ["shop_a"]);
    assert!(result.networks.values().all(|network| !network.blocks.is_empty() && !network.subnets.is_empty()));
    assert_eq!(result.endpoints.keys().copied().collect::<Vec<_>>(), [world.service("a").id]);

    let idle = assignments(&world.state, node(3));
    assert!(idle.tasks.is_empty());
    assert!(idle.secrets.is_empty());
    assert!(idle.configs.is_empty());
    assert!(idle.endpoints.is_empty());
}

#[test]
fn node_receives_labels_of_own_service_without_networks_or_ports() {
    let mut world = TestCluster::new(2);
    let labels = [("tier".to_owned(), "front".to_owned())].into();
    world.up(stack([ServiceSpec { labels, network: model::NetworkMode::Host, ..service("web") }])).unwrap();
    world.converge();
    let result = assignments(&world.state, world.task("web").node.unwrap());
    let endpoint = &result.endpoints[&world.service("web").id];
    assert_eq!((endpoint.labels["tier"].as_str(), endpoint.backends.len()), ("front", 0));
}

#[test]
fn backends_on_the_default_bridge_are_sent_only_for_published_ports() {
    for (ports, expected) in [(vec![], 0), (vec![port(Some(8080))], 1)] {
        let mut world = TestCluster::new(2);
        let network = NetworkMode::Networks(vec![on("bridge")]);
        world.up(stack([ServiceSpec { network, ports, ..service("web") }])).unwrap();
        world.converge();
        assert!(world.service("web").endpoint.vips.is_empty());
        for number in [1, 2] {
            let endpoints = assignments(&world.state, node(number)).endpoints;
            assert_eq!(endpoints.values().map(|endpoint| endpoint.backends.len()).sum::<usize>(), expected);
        }
    }
}

#[test]
fn node_keeps_the_container_of_an_orphaned_task_in_the_history() {
    let mut world = TestCluster::new(2);
    world.up(stack([rolling("web", |_| ())])).unwrap();
    world.finish();
    let task = world.task("web");
    let desired = |world: &TestCluster| Some(assignments(&world.state, task.node?).tasks.get(&task.id)?.desired);
    world.apply([Command::OrphanTask { task: task.id, expected_version: task.meta.version }]);
    assert_eq!(desired(&world), None);
    world.reconcile();
    assert_eq!(desired(&world), Some(TaskState::Shutdown));
}

#[test]
fn assignments_include_static_addresses() {
    let mut world = isolated_services();
    let fixed = model::AttachmentSpec { ipv4_address: Some("10.9.0.7".parse().unwrap()), ..on("shop_lan") };
    let web = ServiceSpec { network: model::NetworkMode::Networks(vec![fixed]), ..service("web") };
    world.up(Stack { networks: vec![network("shop_lan", &["10.9.0.0/24"])], ..stack([web]) }).unwrap();
    world.converge();
    let result = (1..=3).flat_map(|id| assignments(&world.state, node(id)).networks.into_values().collect::<Vec<_>>());
    let result: Vec<_> = result.filter(|network| network.name == "shop_lan").collect();
    assert!(!result.is_empty());
    assert!(result.iter().all(|network| network.fixed == ["10.9.0.7".parse::<std::net::IpAddr>().unwrap()]));
}

#[test]
fn ingress_ports_are_sent_to_all_nodes() {
    let mut world = isolated_services();
    let web = ServiceSpec { ports: vec![port(Some(80))], ..service("web") };
    let mut own = ServiceSpec { ports: vec![port(Some(81))], ..service("own") };
    own.placement.node = Some(node(2));
    world.up(stack([web, own])).unwrap();
    world.converge();

    let mode = |id, name| {
        let endpoints = assignments(&world.state, node(id)).endpoints;
        endpoints[&world.service(name).id].ports[0].mode
    };
    for id in 1..=3 {
        assert_eq!(mode(id, "web"), model::PublishMode::Ingress);
    }
    assert_eq!(mode(2, "own"), model::PublishMode::Host, "a pinned service publishes in host mode");
}

#[test]
fn host_ports_are_sent_only_to_task_nodes() {
    let mut world = isolated_services();
    let host = model::PortSpec { mode: model::PublishMode::Host, ..port(Some(80)) };
    // Use a node-local network, so that no other node is attached to it.
    let own = NetworkMode::Networks(vec![AttachmentSpec { local: true, ..on("lan") }]);
    world.up(stack([ServiceSpec { ports: vec![host], network: own, ..service("web") }])).unwrap();
    world.converge();

    let task = world.task("web");
    let before = world.state.clone();
    world.run(&task, Health::Unhealthy);
    let result = AffectedNodes::between(&before, &world.state);
    for node in (1..=3).map(node) {
        let endpoint = assignments(&world.state, node).endpoints.remove(&task.service);
        let is_routed = endpoint.is_some_and(|endpoint| endpoint.backends.len() == 1 && endpoint.ports.len() == 1);
        assert_eq!((is_routed, result.contains(node)), (task.node == Some(node), task.node == Some(node)));
    }
}

#[test]
fn endpoints_include_vips_and_aliases_per_network() {
    let mut world = TestCluster::new(1);
    let mut alias = on(NET);
    alias.aliases = vec!["www".into()];
    let web = ServiceSpec { network: model::NetworkMode::Networks(vec![alias]), ..service("web") };
    let names = ServiceSpec { endpoint_mode: model::EndpointMode::Dnsrr, ..service("names") };
    world.up(stack([web, names])).unwrap();
    world.converge();

    let result = assignments(&world.state, node(1)).endpoints;
    let web = world.service("web");
    let endpoint = &result[&web.id];
    assert_eq!((endpoint.networks.len(), endpoint.networks[0].aliases.as_slice()), (1, ["www".to_owned()].as_slice()));
    assert_eq!(endpoint.networks[0].vips, [web.endpoint.vips[0].address]);
    assert!(result[&world.service("names").id].networks[0].vips.is_empty());
}

#[test]
fn backends_must_be_running_and_serve_only_when_healthy() {
    let mut world = TestCluster::new(1);
    world.up(stack([ServiceSpec { mode: replicas(2), ..service("web") }])).unwrap();
    world.reconcile();
    let serving = |world: &TestCluster| {
        let endpoint = assignments(&world.state, node(1)).endpoints.remove(&world.service("web").id).unwrap();
        endpoint.backends.into_iter().map(|backend| backend.is_serving).collect::<Vec<_>>()
    };
    assert!(serving(&world).is_empty());

    let tasks = world.tasks("web");
    world.run(&tasks[0], Health::Starting);
    assert_eq!(serving(&world), [false]);
    world.run(&tasks[0], Health::Healthy);
    assert_eq!(serving(&world), [true]);

    world.run(&tasks[0], Health::Unhealthy);
    world.run(&tasks[1], Health::None);
    let mut both = serving(&world);
    both.sort_unstable();
    assert_eq!(both, [false, true]);

    for (phase, expected) in [(model::ContainerPhase::Paused, false), (model::ContainerPhase::Running, true)] {
        world.report(&tasks[1], TaskState::Running, |status| status.container = Some(container(phase, Health::None)));
        let serves = serving(&world);
        assert_eq!((serves.len(), serves.contains(&true)), (2, expected), "a paused container keeps its connections");
    }

    let ids = world.ids;
    world.apply([Command::SetIntent { tasks: vec![tasks[1].id], action: IntentAction::Stop, ids }]);
    assert_eq!(serving(&world), [false, false], "a stopping container gets no new traffic");
    world.report(&tasks[1], TaskState::Running, |status| {
        status.container = Some(container(model::ContainerPhase::Exited, Health::None));
    });
    assert_eq!(serving(&world), [false], "an exited container is not a backend");
}

#[test]
fn orphaned_addresses_are_sent_until_node_returns() {
    let mut world = TestCluster::new(2);
    let web = ServiceSpec { ports: vec![port(Some(80))], ..rolling("web", |_| ()) };
    world.up(stack([web])).unwrap();
    world.finish();
    let task = world.task("web");
    let address = "10.0.0.7".parse().unwrap();
    let at = task.node.unwrap();

    world.report(&task, TaskState::Running, |status| {
        let attachments = &mut status.container.as_mut().unwrap().attachments;
        attachments[0].addresses = vec![address];
        let network = model::NetworkId::from_random(77);
        attachments.push(model::Attachment { network, addresses: vec![[8, 8, 8, 8].into()] });
    });

    let lost =
        |world: &TestCluster| assignments(&world.state, node(1)).endpoints[&task.service].orphaned_addresses.clone();
    world.apply([Command::SetNodeState { node: at, state: model::NodeState::Down }]);
    assert!(lost(&world).is_empty(), "the task is not orphaned yet");

    world.finish();
    assert_eq!(lost(&world), [address], "only addresses on cluster networks count");
    let before = world.state.clone();
    world.apply([Command::SetNodeState { node: at, state: model::NodeState::Ready }]);
    assert!(lost(&world).is_empty());

    let result = AffectedNodes::between(&before, &world.state);
    assert!((1..=2).all(|id| result.contains(node(id))));
}

#[test]
fn swarm_nodes_receive_peer_endpoints_and_addresses() {
    let mut world = TestCluster::new(3);
    let fixed = AttachmentSpec { ipv4_address: Some("10.9.0.70".parse().unwrap()), ..on("shop_lan") };
    let pinned = |key: &str, id, attachment: AttachmentSpec| {
        let mut spec = ServiceSpec { network: NetworkMode::Networks(vec![attachment]), ..service(key) };
        spec.placement.node = Some(node(id));
        spec
    };

    let app = [pinned("a", 1, on("shop_lan")), pinned("b", 2, on("shop_lan")), pinned("c", 2, fixed)];
    world.up(Stack { networks: vec![network("shop_lan", &["10.9.0.0/24"])], ..stack(app) }).unwrap();
    world.converge();
    let lan = world.state.network_named("shop_lan").unwrap().clone();
    let result = |world: &TestCluster, id| assignments(&world.state, node(id));
    let foreign = &result(&world, 1).networks[&lan.id].remote_prefixes;
    let mut expected = lan.leases[&node(2)].clone();
    expected.push("10.9.0.70/32".parse().unwrap());
    assert_eq!(foreign, &BTreeMap::from([(node(2), expected)]));
    assert_eq!(
        result(&world, 2).networks[&lan.id].remote_prefixes,
        BTreeMap::from([(node(1), lan.leases[&node(1)].clone())])
    );
    assert!(!result(&world, 3).networks.contains_key(&lan.id), "node 3 has no task on the network");

    // Before `swarm init` a node has no peers.
    assert_eq!((result(&world, 1).data_path_port, result(&world, 1).peers.len()), (None, 0));
    let mut state = world.state.clone();
    let cluster = state.cluster_mut();
    let secret = || SecretData::new(vec![1]);
    let ca = String::new();
    let ca_key = secret();
    let worker_secret = secret();
    let manager_secret = secret();

    cluster.identity = Some(RootCa {
        ca,
        ca_key,
        signer: String::new(),
        worker_secret,
        manager_secret,
        unlock_key: secret(),
        next: None,
    });

    for byte in 1..=3 {
        let end = WireGuardEndpoint {
            key: MeshKey::new([byte; 32]),
            address: [192, 0, 2, byte].into(),
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        };
        state.nodes.modify(node(byte.into()), |node| {
            (node.key, node.description.mesh) = (vec![byte], Some(end));
        });
    }

    // Node 3 has left the cluster.
    state.nodes.modify(node(3), |it| it.key.clear());
    let first = assignments(&state, node(1));
    assert_eq!(first.data_path_port, Some(2378));
    assert_eq!(first.peers, BTreeMap::from([(node(2), state.nodes[&node(2)].description.mesh.unwrap())]));

    // A node receives the standalone containers on its networks, as long as their node is up.
    state.networks.get_mut(&lan.id).unwrap().spec.attachable = true;
    let [own, other] = [2, 1].map(|id| lan.leases[&node(id)][0].nth(5).unwrap());
    let attached = |network, at| StandaloneEndpoint { network, names: vec!["db".into()], addresses: vec![at] };
    let before = state.clone();
    let strange = attached(model::NetworkId::from_random(77), own);
    state.nodes.modify(node(2), |it| {
        it.description.attached = vec![attached(lan.id, own), attached(lan.id, other), strange];
    });
    assert_eq!(assignments(&state, node(1)).peer_endpoints, BTreeMap::from([(node(2), vec![attached(lan.id, own)])]));
    assert!(assignments(&state, node(2)).peer_endpoints.is_empty(), "a node does not receive its own containers");

    let result = AffectedNodes::between(&before, &state);
    assert!(result.contains(node(1)));
    assert!(!result.contains(node(3)));
    let before = state.clone();
    state.nodes.modify(node(2), |it| it.state = model::NodeState::Down);
    assert!(assignments(&state, node(1)).peer_endpoints.is_empty());
    assert!(AffectedNodes::between(&before, &state).contains(node(1)));
}

#[test]
fn port_that_is_left_from_a_forgotten_revision_leads_to_no_task() {
    let mut world = TestCluster::new(1);
    world.up(stack([rolling("web", |_| ())])).unwrap();
    world.finish();

    let web = world.service("web").clone();
    let endpoint = model::Endpoint { ports: vec![port(Some(8080))], ..web.endpoint };
    world.apply([Command::SetEndpoint { service: web.id, endpoint, expected_version: web.meta.version }]);

    let sent = &assignments(&world.state, node(1)).endpoints[&web.id];
    assert_eq!(sent.published_target(&sent.backends[0], &sent.ports[0]), None);
}

#[test]
fn endpoint_lists_the_routes_of_each_revision_only_during_a_rollout() {
    let web = |routes: &[&str]| {
        let routes = routes.iter().map(|route| route.parse().unwrap()).collect();
        stack([ServiceSpec { routes, ..rolling("web", |_| ()) }])
    };
    let targets = |routes: &[model::RouteSpec]| Vec::from_iter(routes.iter().map(|route| route.target));
    let mut agents = super::test_agents::TestAgents::new((1..=2).map(node));
    let mut endpoint = |world: &TestCluster| {
        agents.sync(&world.state);
        assignments(&world.state, node(2)).endpoints[&world.service("web").id].clone()
    };

    let mut world = TestCluster::new(2);
    world.up(web(&["a.test:8000"])).unwrap();
    world.finish();
    assert!(endpoint(&world).revisions.is_empty());

    world.up(web(&["a.test:3000", "b.test:3000"])).unwrap();
    world.reconcile();
    let during = endpoint(&world);
    let revisions = Vec::from_iter(during.revisions.iter().map(|it| (it.spec_version, targets(&it.routes))));
    assert_eq!(revisions, [(1, vec![8000]), (2, vec![3000, 3000])]);
    assert_eq!((targets(&during.routes), during.backends[0].spec_version), (vec![8000, 3000, 3000], 1));

    let mut abandoned = world.clone();
    abandoned.roll_back("web").unwrap();
    abandoned.finish();
    assert_eq!(targets(&assignments(&abandoned.state, node(2)).endpoints[&during.service].routes), [8000]);

    world.finish();
    let after = endpoint(&world);
    assert!(after.revisions.is_empty());
    assert_eq!((targets(&after.routes), after.backends[0].spec_version), (vec![3000, 3000], 2));
}
