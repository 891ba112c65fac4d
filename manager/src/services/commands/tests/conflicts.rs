//! Tests that invalid or conflicting names, ports, subnets and addresses are rejected with specific errors.

use std::net::IpAddr;

use model::{AttachmentSpec, NetworkMode, PortSpec, Protocol, ServiceSpec, Stack, StackMember};

use crate::test_fixture::{NET, TestCluster, network, node, on, port, replicas, secret_file, service, stack};

fn deploy_error(world: &mut TestCluster, stack: Stack) -> String {
    world.up(stack).unwrap_err().to_string()
}

/// Returns a second stack, `blog`, with one service.
fn blog(change: impl FnOnce(&mut ServiceSpec)) -> Stack {
    let mut spec = service("web");
    spec.name = "blog-web".into();
    spec.stack = Some(StackMember { stack: "blog".into(), key: "web".into() });
    spec.network = NetworkMode::None;
    change(&mut spec);
    Stack { name: "blog".into(), services: vec![spec], ..Stack::default() }
}

fn with_ports(key: &str, ports: &[PortSpec]) -> ServiceSpec {
    ServiceSpec { ports: ports.to_vec(), ..service(key) }
}

fn fixed(key: &str, address: &str) -> ServiceSpec {
    let attachment = AttachmentSpec { ipv4_address: Some(address.parse().unwrap()), ..on(NET) };
    ServiceSpec { network: NetworkMode::Networks(vec![attachment]), ..service(key) }
}

fn in_subnet(subnet: &str, services: impl IntoIterator<Item = ServiceSpec>) -> Stack {
    Stack { networks: vec![network(NET, &[subnet])], ..stack(services) }
}

#[test]
fn invalid_names_are_rejected() {
    let mut world = TestCluster::new(1);
    let project = Stack { name: "my shop".into(), ..stack([]) };
    assert!(deploy_error(&mut world, project).contains("\"my shop\" is not a valid project name"));
    let bad = ServiceSpec { name: "a b".into(), ..service("web") };
    assert!(deploy_error(&mut world, stack([bad])).contains("\"a b\" is not a valid service name"));
    let container = ServiceSpec { container_name: Some("-x".into()), ..service("web") };
    assert!(deploy_error(&mut world, stack([container])).contains("\"-x\" is not a valid container name"));
}

#[test]
fn names_owned_by_another_stack_are_rejected() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("web")])).unwrap();
    let name = "service shop-web belongs to stack shop; choose another name";
    assert_eq!(deploy_error(&mut world, blog(|spec| spec.name = "shop-web".into())), name);
    let mut theirs = blog(|_| ());
    theirs.networks = vec![model::NetworkSpec { stack: Some("blog".into()), ..network(NET, &[]) }];
    assert_eq!(deploy_error(&mut world, theirs), "network shop_default belongs to stack shop; choose another name");
    let mut bridge = blog(|_| ());
    bridge.networks = vec![model::NetworkSpec { stack: Some("blog".into()), ..network("bridge", &[]) }];
    assert_eq!(deploy_error(&mut world, bridge), "network bridge belongs to no stack; choose another name");
}

#[test]
fn missing_references_are_rejected() {
    let mut world = TestCluster::new(1);
    let external = Stack { external_networks: vec!["lan".into()], ..stack([]) };
    assert_eq!(deploy_error(&mut world, external), "no such external network: lan");
    let elsewhere = ServiceSpec { network: NetworkMode::Networks(vec![on("lan")]), ..service("web") };
    assert_eq!(deploy_error(&mut world, stack([elsewhere])), "no such network: lan");
    let mut secretive = service("web");
    secretive.container.secrets = vec![secret_file("key")];
    assert_eq!(deploy_error(&mut world, stack([secretive])), "no such secret: key");
    assert!(world.state.services.is_empty(), "all or nothing");
    assert!(world.state.network_named(NET).is_none(), "all or nothing");
}

#[test]
fn container_name_and_static_ip_must_be_unique() {
    let mut world = TestCluster::new(1);
    let named = ServiceSpec { container_name: Some("front".into()), mode: replicas(2), ..service("web") };
    assert_eq!(
        deploy_error(&mut world, stack([named])),
        "service shop-web cannot have 2 replicas because it has a container_name"
    );

    let addressed = ServiceSpec { mode: replicas(2), ..fixed("web", "10.1.0.9") };
    let expected = "service shop-web cannot have 2 replicas because it has a fixed address";
    assert_eq!(deploy_error(&mut world, in_subnet("10.1.0.0/24", [addressed])), expected);
    let twice = in_subnet("10.1.0.0/24", [fixed("web", "10.1.0.9"), fixed("api", "10.1.0.9")]);
    assert_eq!(
        deploy_error(&mut world, twice),
        "service shop-web: address 10.1.0.9 already belongs to service shop-api"
    );

    let outside = in_subnet("10.1.0.0/24", [fixed("web", "10.2.0.9")]);
    assert_eq!(
        deploy_error(&mut world, outside),
        "service shop-web: address 10.2.0.9 is not in any subnet of network shop_default; add a subnet that contains it"
    );
}

#[test]
fn overlapping_or_tiny_subnets_are_rejected() {
    let mut world = TestCluster::new(1);
    world.up(in_subnet("10.1.0.0/24", [service("web")])).unwrap();
    let with = |subnets: &[&str]| {
        let spec = model::NetworkSpec { stack: Some("blog".into()), ..network("blog_net", subnets) };
        Stack { networks: vec![spec], ..blog(|_| ()) }
    };
    assert_eq!(
        deploy_error(&mut world, with(&["10.1.0.128/25"])),
        "network blog_net: subnet 10.1.0.128/25 overlaps with 10.1.0.0/24 of network shop_default"
    );
    assert_eq!(
        deploy_error(&mut world, with(&["10.3.0.0/16", "10.3.9.0/24"])),
        "network blog_net: subnet 10.3.9.0/24 overlaps with 10.3.0.0/16 of network blog_net"
    );
    assert_eq!(
        deploy_error(&mut world, with(&["10.4.0.0/30"])),
        "network blog_net: subnet 10.4.0.0/30 is too small; give it a prefix of /29 or shorter, or /120 in IPv6"
    );
}

#[test]
fn published_port_conflicts_are_rejected() {
    let mut world = TestCluster::new(1);
    world.up(stack([with_ports("web", &[port(Some(8080)), port(None)])])).unwrap();
    world.reconcile();
    let in_use = |port: u16| format!("service blog-web: port {port}/tcp is already published by service shop-web");
    let publishing = |ports: Vec<PortSpec>| blog(|spec| spec.ports = ports);
    assert_eq!(deploy_error(&mut world, publishing(vec![port(Some(8080))])), in_use(8080));
    assert_eq!(
        deploy_error(&mut world, publishing(vec![port(Some(30_000))])),
        in_use(30_000),
        "an automatically allocated port conflicts too"
    );

    let both = publishing(vec![port(Some(30_000)), port(Some(8080))]);
    assert_eq!(deploy_error(&mut world, both), in_use(30_000), "the first conflicting port is reported");
    let ip = |last: u8| Some(IpAddr::from([127, 0, 0, last]));
    let one = PortSpec { host_ip: ip(1), ..port(Some(8080)) };
    assert_eq!(deploy_error(&mut world, publishing(vec![one.clone()])), in_use(8080), "8080 is held on all addresses");

    let udp = PortSpec { protocol: Protocol::Udp, ..port(Some(8080)) };
    let two = PortSpec { host_ip: ip(2), ..port(Some(9090)) };
    world.up(publishing(vec![udp, PortSpec { host_ip: ip(1), ..port(Some(9090)) }, two])).unwrap();
    let all = PortSpec { host_ip: Some([0, 0, 0, 0].into()), ..port(Some(7070)) };
    for other in [PortSpec { target: 81, ..port(Some(7070)) }, PortSpec { host_ip: ip(1), ..all.clone() }] {
        let twice = deploy_error(&mut world, publishing(vec![all.clone(), other]));
        assert_eq!(twice, "service blog-web: port 7070/tcp is already published by service blog-web");
    }
}

#[test]
fn stable_revision_holds_its_ports_until_the_update_has_succeeded() {
    let mut world = TestCluster::new(1);
    let web = ServiceSpec { ports: vec![port(Some(8080)), port(None)], ..crate::test_fixture::rolling("web", |_| ()) };
    world.up(stack([web])).unwrap();
    world.finish();
    world.update("web", |spec| {
        spec.force_update += 1;
        spec.ports = vec![port(Some(9090))];
    });

    let publishing = |number: u16| blog(|spec| spec.ports = vec![port(Some(number))]);
    for number in [8080, 30_000] {
        assert!(deploy_error(&mut world, publishing(number)).ends_with("is already published by service shop-web"));
    }

    world.finish();
    world.up(publishing(8080)).unwrap();
}

#[test]
fn services_pinned_to_different_nodes_can_share_a_port() {
    let mut world = TestCluster::new(2);
    let mut web = with_ports("web", &[port(Some(8080))]);
    web.placement.node = Some(node(1));
    world.up(stack([web])).unwrap();
    let at = |place| blog(|spec| (spec.ports, spec.placement.node) = (vec![port(Some(8080))], place));
    for place in [Some(node(1)), None] {
        assert!(deploy_error(&mut world, at(place)).ends_with("is already published by service shop-web"), "{place:?}");
    }
    world.up(at(Some(node(2)))).unwrap();
}

#[test]
fn compose_service_holds_its_port_only_while_it_runs() {
    let mut world = TestCluster::new(1);
    let web = ServiceSpec { endpoint_mode: model::EndpointMode::Container, ..with_ports("web", &[port(Some(8080))]) };
    world.up(stack([web.clone()])).unwrap();
    world.converge();
    assert_eq!(world.service("web").endpoint, model::Endpoint::default(), "the service has no VIP and no port");
    assert_eq!(world.task("web").spec.ports, web.ports);
    let other = || blog(|spec| spec.ports = vec![port(Some(8080))]);
    assert!(deploy_error(&mut world, other()).ends_with("is already published by service shop-web"));
    let task = world.task("web");
    world.exit(&task, model::TaskState::Complete, 0);
    world.up(other()).unwrap();
}

#[test]
fn services_can_swap_ports_in_one_deploy() {
    let mut world = TestCluster::new(1);
    let app = |a: u16, b: u16| stack([with_ports("a", &[port(Some(a))]), with_ports("b", &[port(Some(b))])]);
    world.up(app(8080, 8081)).unwrap();
    world.reconcile();
    world.up(app(8081, 8080)).unwrap();
    world.up(app(8082, 8081)).unwrap();
    world.up_with(stack([with_ports("c", &[port(Some(8082))])]), |apply| apply.remove_orphans = true).unwrap();
}

#[test]
fn ports_of_a_macvlan_only_service_cause_a_warning() {
    let mut world = TestCluster::new(1);
    let mut lan = crate::test_fixture::network("shop_lan", &["192.0.2.0/24"]);
    (lan.driver, lan.options) = ("macvlan".into(), [("parent".to_owned(), "eth0".to_owned())].into());
    let shop = |networks: &[&str]| {
        let mut web = service("web");
        web.ports = vec![port(Some(8080))];
        let on = |name: &&str| model::AttachmentSpec { network: (*name).into(), ..Default::default() };
        web.network = model::NetworkMode::Networks(networks.iter().map(on).collect());
        let mut stack = stack([web]);
        stack.networks.push(lan.clone());
        stack
    };

    for (networks, warns) in [(&["shop_lan"][..], true), (&["shop_lan", crate::test_fixture::NET], false)] {
        let before = world.state.clone();
        world.up(shop(networks)).unwrap();
        let warnings = crate::rules::warnings::between(&before, &world.state).join("\n");
        assert_eq!(warnings.contains("reach no task: on network shop_lan"), warns, "{warnings}");
    }
}

#[test]
fn services_share_a_host_mode_port_on_different_nodes() {
    let host = PortSpec { mode: model::PublishMode::Host, ..port(Some(80)) };
    let spec =
        |key, port: &PortSpec| ServiceSpec { ports: vec![port.clone()], ..crate::test_fixture::rolling(key, |_| ()) };
    let nodes = |world: &TestCluster| ["a", "b", "c"].map(|key| world.task(key).node);
    let mut world = TestCluster::new(2);
    world.up(stack(["a", "b", "c"].map(|key| spec(key, &host)))).unwrap();
    world.finish();
    assert_eq!(nodes(&world), [Some(node(1)), Some(node(2)), None]);
    assert!(deploy_error(&mut world, stack([spec("d", &port(Some(80)))])).contains("already published"));
    world.up(stack([spec("d", &PortSpec { protocol: Protocol::Udp, ..host.clone() })])).unwrap();
    world.finish();
    assert!(
        deploy_error(&mut world, stack([spec("d", &host)])).contains("already published"),
        "d runs next to a holder"
    );
    world.exit(&world.task("a"), model::TaskState::Failed, 1);
    world.finish();

    // The stable revision of c holds the port, although its target does not.
    let mut updating = world.clone();
    updating.up(stack([ServiceSpec { ports: Vec::new(), force_update: 1, ..spec("c", &host) }])).unwrap();
    updating.up_with(stack([spec("a", &host)]), |apply| apply.start_stopped = true).unwrap();
    assert_eq!(updating.live("a")[0].node, None);

    world.up_with(stack([spec("a", &host)]), |apply| apply.start_stopped = true).unwrap();
    world.finish();
    assert_eq!(nodes(&world), [None, Some(node(2)), Some(node(1))]);
}
