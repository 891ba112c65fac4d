//! Tests for the allocation of subnets, leases, VIPs and ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{
    AttachmentSpec, EndpointMode, IpSubnet, Ipam, Network, NetworkMode, NetworkSpec, PortSpec, Protocol, ServiceSpec,
    Stack,
};

use super::allocate;
use crate::scheduling::address_space::Layout;
use crate::scheduling::dirty_set::DirtySet;
use crate::scheduling::scheduler;
use crate::state::Command;
use crate::test_fixture::{NET, TestCluster, description, network, node, on, port, replicas, rolling, service, stack};

fn net<'a>(world: &'a TestCluster, name: &str) -> &'a Network {
    world.state.network_named(name).unwrap()
}

fn subnet(text: &str) -> IpSubnet {
    text.parse().unwrap()
}

fn in_subnet(text: &str, services: impl IntoIterator<Item = ServiceSpec>) -> Stack {
    Stack { networks: vec![network(NET, &[text])], ..stack(services) }
}

fn fixed(key: &str, address: &str) -> ServiceSpec {
    let attachment = AttachmentSpec { ipv4_address: Some(address.parse().unwrap()), ..on(NET) };
    ServiceSpec { network: NetworkMode::Networks(vec![attachment]), ..service(key) }
}

fn vip(world: &TestCluster, key: &str) -> IpAddr {
    world.service(key).endpoint.vips[0].address
}

#[test]
fn networks_get_first_free_subnets_from_pool() {
    let mut world = TestCluster::new(1);
    let nets = [network("shop_a", &[]), network("shop_mine", &["10.128.16.0/20"]), network("shop_b", &[])];
    let names = nets.iter().map(|spec| on(&spec.name)).collect();
    let web = ServiceSpec { network: NetworkMode::Networks(names), ..service("web") };
    world.up(Stack { networks: nets.to_vec(), ..stack([web]) }).unwrap();
    world.reconcile();

    let subnets = |name: &str| net(&world, name).subnets.clone();
    assert_eq!(subnets("shop_mine"), [subnet("10.128.16.0/20")]);
    let given: BTreeSet<IpSubnet> = ["bridge", "shop_a", "shop_b"].into_iter().flat_map(subnets).collect();
    let expected = ["10.128.0.0/20", "10.128.32.0/20", "10.128.48.0/20"];
    assert_eq!(given, expected.into_iter().map(subnet).collect());
    assert_eq!(allocate(&world.state, &DirtySet::everything()), []);
}

#[test]
fn exhausted_pool_leaves_tasks_pending() {
    let mut world = TestCluster::new(1);
    world.reconcile();
    assert_eq!(net(&world, "bridge").subnets, [subnet("10.128.0.0/20")]);

    // Use up the whole pool except the `bridge` subnet, by repeatedly taking the upper half of what remains.
    let half = |prefix: u8| IpSubnet::new([10, 128, 0, 0].into(), prefix - 1).unwrap().block(prefix, 1).unwrap();
    let rest = NetworkSpec { subnets: (10..=20).map(half).collect(), ..network("shop_rest", &[]) };
    let both = vec![on("shop_rest"), on(NET)];
    let web = ServiceSpec { network: NetworkMode::Networks(both), ..service("web") };
    world.up(Stack { networks: vec![rest, network(NET, &[])], ..stack([web]) }).unwrap();
    world.reconcile();
    assert!(net(&world, NET).subnets.is_empty());

    let task = world.task("web");
    assert_eq!(task.node, None);
    let refused = scheduler::schedule(&world.state).unschedulable;
    let expected = "network shop_default has no subnet because the cluster's address pools are exhausted (10.128.0.0/9 split into /20 subnets)";
    assert!(refused[&task.id].starts_with(expected), "{}", refused[&task.id]);
}

#[test]
fn leases_grow_with_task_count() {
    let mut world = TestCluster::new(3);
    let app = |count| {
        let mut web = ServiceSpec { mode: replicas(count), ..service("web") };
        web.placement.node = Some(node(1));
        stack([web])
    };

    world.up(app(1)).unwrap();
    world.converge();
    let first = net(&world, NET).leases.clone();
    assert_eq!(first.keys().copied().collect::<Vec<_>>(), [node(1)]);
    assert_eq!(first[&node(1)].len(), 1);
    assert!(net(&world, "bridge").leases.is_empty(), "each node has its own default bridge");

    world.up(app(100)).unwrap();
    world.converge();
    let grown = net(&world, NET).leases[&node(1)].clone();
    assert_eq!(grown[0], first[&node(1)][0]);

    let sizes: Vec<u128> = grown.iter().map(IpSubnet::size).collect();
    assert_eq!(sizes, [16, 64, 16, 16], "the shortfall is covered with few blocks");
    world.up(app(1)).unwrap();
    world.converge();
    assert_eq!(net(&world, NET).leases[&node(1)], grown, "leases do not shrink");
}

#[test]
fn default_network_fits_500_nodes_and_1000_services() {
    let mut world = TestCluster::new(500);
    world.state.cluster_mut().address_pools = super::default_pools();
    let everywhere = ServiceSpec { mode: model::ServiceMode::Global, ..service("agent") };
    let idle = (1..1000).map(|n| ServiceSpec { mode: replicas(0), ..service(&format!("s{n}")) });
    world.up(stack(idle.chain([everywhere]))).unwrap();
    world.reconcile();
    assert_eq!(net(&world, NET).leases.len(), 500);
    assert!(world.tasks("agent").iter().all(|task| task.node.is_some()));
    let vips: BTreeSet<IpAddr> =
        world.state.services.values().flat_map(|service| &service.endpoint.vips).map(|vip| vip.address).collect();
    assert_eq!(vips.len(), 1000);
}

#[test]
fn new_service_stays_pending_without_free_vip() {
    let mut world = TestCluster::new(1);
    // A /29 has three VIPs.
    let three = [service("a"), service("b"), service("c")];
    world.up(in_subnet("10.1.0.0/29", three)).unwrap();
    world.reconcile();
    world.up(in_subnet("10.1.0.0/29", [service("d")])).unwrap();
    world.reconcile();

    let task = world.task("d");
    assert_eq!(task.node, None);
    let refused = scheduler::schedule(&world.state).unschedulable;
    let why = "network shop_default has no address left for the service: ";
    assert!(refused[&task.id].starts_with(why), "{}", refused[&task.id]);

    let dnsrr = ServiceSpec { endpoint_mode: EndpointMode::Dnsrr, ..service("d") };
    world.up(in_subnet("10.1.0.0/29", [dnsrr])).unwrap();
    world.reconcile();
    assert!(world.tasks("d").iter().any(|task| task.node.is_some()));
}

/// Registers node `id` with these local subnets.
fn report_subnets(world: &mut TestCluster, id: u128, subnets: &[(&str, &str)]) {
    let subnets = subnets.iter().map(|(text, holder)| (subnet(text), (*holder).to_owned())).collect();
    let description =
        model::NodeDescription { hostname: format!("host{id}"), subnets, ..crate::test_fixture::description() };
    world.apply([Command::RegisterNode { node: node(id), description }]);
}

#[test]
fn allocated_subnets_avoid_node_local_subnets() {
    let mut world = TestCluster::new(2);
    report_subnets(&mut world, 1, &[("10.128.0.0/20", "device eth0")]);
    report_subnets(&mut world, 2, &[("10.128.18.7/32", "device eth0"), ("172.30.0.0/16", "network bridge")]);
    world.up(stack([service("web")])).unwrap();
    world.reconcile();

    let given: BTreeSet<IpSubnet> =
        ["bridge", NET].into_iter().flat_map(|name| net(&world, name).subnets.clone()).collect();
    assert_eq!(given, ["10.128.32.0/20", "10.128.48.0/20"].map(subnet).into());

    // A user-defined subnet that overlaps is rejected with the node's name, unless the service is pinned to another
    // node.
    let refused = |world: &mut TestCluster, pinned: Option<u128>| {
        let mut web = service("web");
        web.placement.node = pinned.map(node);
        world.up(in_subnet("172.30.7.0/24", [web])).map_err(|refusal| refusal.to_string())
    };

    let why = "network shop_default: subnet 172.30.7.0/24 overlaps with 172.30.0.0/16, which is in use on node host2 \
               (network bridge); choose another subnet, or omit it";
    assert_eq!(refused(&mut world, None).unwrap_err(), why);
    assert_eq!(refused(&mut world, Some(2)).unwrap_err(), why);
    refused(&mut world, Some(1)).unwrap();
}

#[test]
fn scheduler_skips_node_with_overlapping_subnet() {
    let mut world = TestCluster::new(2);
    world.up(stack([service("web")])).unwrap();
    world.reconcile();
    let taken = net(&world, NET).subnets[0];
    report_subnets(&mut world, 1, &[(&taken.to_string(), "device tun0")]);
    world.up(stack([ServiceSpec { mode: replicas(4), ..service("late") }])).unwrap();
    world.reconcile();
    assert!(world.tasks("late").iter().all(|task| task.node == Some(node(2))));

    report_subnets(&mut world, 2, &[(&taken.to_string(), "device eth1")]);
    world.up(stack([service("last")])).unwrap();
    world.reconcile();
    let refused = scheduler::schedule(&world.state).unschedulable;
    let why = &refused[&world.task("last").id];
    assert!(why.contains(&format!("subnet {taken} of network {NET} overlaps with {taken}")), "{why}");
    assert!(why.contains("device tun0"), "{why}");
    assert!(why.contains("device eth1"), "{why}");
}

#[test]
fn small_subnets_fit_vips_and_containers() {
    for (text, services, node_part) in [("10.1.0.0/24", 63, 8), ("10.1.0.0/26", 15, 8), ("10.1.0.0/29", 3, 4)] {
        let mut world = TestCluster::new(1);
        world.up(in_subnet(text, [service("web")])).unwrap();
        world.converge();
        let network = net(&world, NET);
        let address = vip(&world, "web");
        assert!(network.subnets[0].contains(address));
        assert!(address != network.subnets[0].network());
        let leased: u128 = network.leases[&node(1)].iter().map(IpSubnet::size).sum();
        assert_eq!(leased, node_part, "{text}");
        let part = Layout::new(&world.state, network, network.subnets[0]).vip_block.unwrap();
        assert_eq!(part.size() - 1, services, "{text}");
    }
}

#[test]
fn vip_is_stable_when_other_services_change() {
    let mut world = TestCluster::new(1);
    world.up(stack([service("a"), service("b"), service("c")])).unwrap();
    world.converge();
    let before = [vip(&world, "a"), vip(&world, "c")];
    assert_eq!(BTreeSet::from([before[0], before[1], vip(&world, "b")]).len(), 3);

    world.up_with(stack([service("a"), service("c"), service("d")]), |apply| apply.remove_orphans = true).unwrap();
    world.converge();
    assert_eq!([vip(&world, "a"), vip(&world, "c")], before);
    let mut dnsrr = service("a");
    dnsrr.endpoint_mode = EndpointMode::Dnsrr;
    world.up(stack([dnsrr])).unwrap();
    world.converge();
    assert!(world.service("a").endpoint.vips.is_empty());
}

#[test]
fn static_addresses_are_not_allocated_as_vips() {
    let mut world = TestCluster::new(1);
    world.up(in_subnet("10.1.0.0/24", [service("a")])).unwrap();
    world.converge();
    let held = vip(&world, "a").to_string();
    world.up(in_subnet("10.1.0.0/24", [service("a"), fixed("b", &held), fixed("c", "10.1.0.130")])).unwrap();
    world.converge();
    let addresses: BTreeSet<String> = ["a", "b", "c"].map(|key| vip(&world, key).to_string()).into();
    assert_eq!(addresses.len(), 3);
    assert!(!addresses.contains(&held), "static addresses take precedence: {addresses:?}");
    assert!(!addresses.contains("10.1.0.130"), "static addresses take precedence: {addresses:?}");
}

#[test]
fn blocks_with_static_addresses_are_leased_last() {
    let mut world = TestCluster::new(3);
    let pinned = |key: &str, id| {
        let mut spec = service(key);
        spec.placement.node = Some(node(id));
        spec
    };

    let app = [fixed("x", "10.1.0.70"), fixed("y", "10.1.0.80"), pinned("a", 1)];
    world.up(in_subnet("10.1.0.0/24", app)).unwrap();
    world.reconcile();
    let leases = &net(&world, NET).leases;
    let firsts: BTreeSet<IpSubnet> = leases.values().map(|blocks| blocks[0]).collect();
    assert!(firsts.contains(&subnet("10.1.0.72/29")), "{firsts:?}");
    assert!(!firsts.contains(&subnet("10.1.0.64/29")), "{firsts:?}");
    assert!(!firsts.contains(&subnet("10.1.0.80/29")), "{firsts:?}");
}

#[test]
fn dynamic_ports_are_unique_and_stable() {
    let mut world = TestCluster::new(1);
    let any = |target| PortSpec { target, ..port(None) };
    let with = |key: &str, ports: &[PortSpec]| ServiceSpec { ports: ports.to_vec(), ..service(key) };
    let chosen = |world: &TestCluster, key: &str| -> Vec<u16> {
        world.service(key).endpoint.ports.iter().map(|port| port.published.unwrap()).collect()
    };
    world.up(stack([with("a", &[port(Some(30_001))]), with("b", &[any(1), any(2)])])).unwrap();
    world.reconcile();
    assert_eq!((chosen(&world, "a"), chosen(&world, "b")), (vec![30_001], vec![30_000, 30_002]));

    let udp = PortSpec { protocol: Protocol::Udp, ..any(9) };
    world.up(stack([with("b", &[udp, any(2), any(3)])])).unwrap();
    world.reconcile();
    assert_eq!(
        chosen(&world, "b"),
        [30_000, 30_002, 30_003],
        "UDP ports are allocated separately, and target 2 keeps its port"
    );

    world.reconcile();
    assert_eq!(allocate(&world.state, &DirtySet::everything()), Vec::<Command>::new());
    let range = |target| PortSpec { choose_from: Some(model::PortRange { first: 8000, last: 8001 }), ..any(target) };
    world.up(stack([with("b", &[range(1), range(2)])])).unwrap();
    world.reconcile();
    assert_eq!(chosen(&world, "b"), [8000, 8001], "ports come from the requested range");
}

#[test]
fn port_stays_unassigned_when_range_is_exhausted() {
    let mut world = TestCluster::new(1);
    let ports = (1..=2_769).map(|target| PortSpec { target, ..port(None) }).collect();
    world.up(stack([ServiceSpec { ports, ..service("web") }])).unwrap();
    world.reconcile();
    let published: Vec<Option<u16>> = world.service("web").endpoint.ports.iter().map(|port| port.published).collect();
    assert_eq!((published[2_767], published[2_768]), (Some(32_767), None));
}

#[test]
fn dual_stack_allocation_respects_ipam_options() {
    let mut world = TestCluster::new(2);
    let ipam = Ipam {
        ipv6: true,
        ranges: vec![subnet("10.1.0.128/25")],
        gateways: vec!["10.1.0.129".parse().unwrap()],
        auxiliary: [("router".to_owned(), "10.1.0.130".parse().unwrap())].into(),
        ..Ipam::default()
    };

    let dual = NetworkSpec { ipam, ..network(NET, &["10.1.0.0/24"]) };
    let six = NetworkSpec { ipam: Ipam { no_ipv4: true, ipv6: true, ..Ipam::default() }, ..network("shop_six", &[]) };
    let both = NetworkMode::Networks(vec![on(NET), on("shop_six")]);
    let app = ServiceSpec { network: both, mode: replicas(4), ..service("web") };
    world.up(Stack { networks: vec![dual, six], ..stack([app]) }).unwrap();
    world.converge();

    let dual = net(&world, NET);
    assert_eq!(dual.subnets[0], subnet("10.1.0.0/24"));
    let six = &net(&world, "shop_six").subnets;
    assert_eq!((six.len(), dual.subnets.len()), (1, 2));
    assert!(six[0].prefix() == 64);
    assert!(six[0].to_string().starts_with("fd"));
    assert!(six[0] != dual.subnets[1]);

    for (node, blocks) in &dual.leases {
        for v4 in [true, false] {
            assert!(blocks.iter().any(|block| block.is_ipv4() == v4), "{node} has {blocks:?}");
        }
        let range = subnet("10.1.0.128/25");
        assert!(blocks.iter().filter(|block| block.is_ipv4()).all(|block| range.contains(block.network())));
    }

    let vips = &world.service("web").endpoint.vips;
    let four: Vec<String> =
        vips.iter().map(|vip| vip.address.to_string()).filter(|address| !address.contains(':')).collect();
    assert_eq!(four, ["10.1.0.131"], "the VIP is inside the range and not reserved");

    for network in [net(&world, NET), net(&world, "shop_six")] {
        let six: Vec<IpAddr> = vips
            .iter()
            .filter(|vip| vip.network == network.id && vip.address.is_ipv6())
            .map(|vip| vip.address)
            .collect();
        assert_eq!(six.len(), 1, "one IPv6 VIP per network");
        assert!(network.subnets.iter().any(|subnet| subnet.contains(six[0])));
        assert!(
            !network.leases.values().flatten().any(|block| block.contains(six[0])),
            "the VIP is outside all node blocks"
        );
    }

    assert_eq!(allocate(&world.state, &DirtySet::everything()), []);
    // Changing the IPAM options reallocates the network.
    let plain = network(NET, &["10.1.0.0/24"]);
    world.up(Stack { networks: vec![plain], ..stack([service("web")]) }).unwrap();
    world.converge();
    assert_eq!(net(&world, NET).subnets.len(), 1);
}

#[test]
fn service_without_replicas_releases_its_port() {
    let mut world = TestCluster::new(1);
    let with = |key: &str, count| ServiceSpec { ports: vec![port(Some(8080))], mode: replicas(count), ..service(key) };
    world.up(stack([with("a", 0), with("b", 1)])).unwrap();
    world.reconcile();
    assert_eq!((world.service("a").endpoint.ports.len(), world.service("b").endpoint.ports.len()), (0, 1));
    assert!(world.up(stack([with("a", 1), with("b", 1)])).is_err());
    world.up(stack([with("a", 1), with("b", 0)])).unwrap();
    world.reconcile();
    assert_eq!((world.service("a").endpoint.ports.len(), world.service("b").endpoint.ports.len()), (1, 0));
}

#[test]
fn slash_24_subnet_fits_24_nodes() {
    let mut world = TestCluster::new(24);
    let web = ServiceSpec { mode: replicas(24), ..service("web") };
    world.up(in_subnet("10.1.0.0/24", [web])).unwrap();
    world.converge();
    assert_eq!(net(&world, NET).leases.len(), 24);
    assert!(world.tasks("web").iter().all(|task| task.node.is_some()));
}

#[test]
fn retried_job_is_not_assigned_before_its_worker_has_a_lease() {
    let mut world = TestCluster::joined();
    world.apply([Command::RegisterNode { node: node(9), description: description() }]);

    let mut job = rolling("migrate", |_| ());
    job.mode = model::ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    job.container.restart.condition = model::RestartCondition::No;
    job.placement.constraints = vec![format!("node.id=={}", node(9)).parse().unwrap()];
    world.up(stack([job.clone()])).unwrap();
    world.reconcile();

    world.exit(&world.task("migrate"), model::TaskState::Failed, 1);

    // A retry overtakes the release of the lease.
    let mut raced = world.clone();
    let release = super::allocate(&raced.state, &crate::scheduling::dirty_set::DirtySet::everything());
    raced.up_with(stack([job.clone()]), |apply| apply.start_stopped = true).unwrap();
    assert!(matches!(raced.try_apply(release), Err(crate::state::ApplyError::Stale { .. })));

    world.reconcile();
    assert!(!net(&world, NET).leases.contains_key(&node(9)));

    world.up_with(stack([job]), |apply| apply.start_stopped = true).unwrap();
    assert_eq!(world.task("migrate").node, None);

    world.reconcile();
    assert_eq!(world.task("migrate").node, Some(node(9)));
    assert!(net(&world, NET).leases.contains_key(&node(9)));
}

#[test]
fn small_lan_range_serves_one_node_per_address() {
    // The second range includes the network address and the router.
    for (range, nodes) in [("10.7.0.16/30", 4), ("10.7.0.0/29", 6)] {
        let mut world = TestCluster::new(nodes);
        let mut lan = network(NET, &["10.7.0.0/24"]);
        lan.driver = "macvlan".into();
        lan.options.insert("parent".into(), "eth0".into());
        lan.ipam.ranges = vec![subnet(range)];
        let web = ServiceSpec { mode: model::ServiceMode::Global, ..service("web") };
        world.up(Stack { networks: vec![lan], ..stack([web]) }).unwrap();
        world.reconcile();
        assert_eq!(net(&world, NET).leases.len(), world.state.nodes.len());

        report_subnets(&mut world, 9, &[]);
        world.reconcile();
        let refused = scheduler::schedule(&world.state).unschedulable;
        assert!(refused.values().any(|why| why.contains(&format!("no addresses left in {range}"))), "{refused:?}");
    }
}

/// Starts `count` replicas on a LAN range with as many addresses, in a cluster of three managers.
fn full_lan(count: u32, order: model::UpdateOrder, attachable: bool) -> TestCluster {
    let mut world = TestCluster::new(3);
    let mut lan = NetworkSpec { driver: "macvlan".into(), attachable, ..network(NET, &["10.7.0.0/24"]) };
    lan.options.insert("parent".into(), "eth0".into());
    lan.ipam.ranges = vec![subnet(&format!("10.7.0.16/{}", 32 - count.ilog2()))];

    let web = rolling("web", |update| (update.order, update.parallelism) = (order, 2));
    world.up(Stack { networks: vec![lan], ..stack([ServiceSpec { mode: replicas(count), ..web }]) }).unwrap();
    world
}

/// Runs agents that give each task an address of their lease, until nothing changes. Returns the running tasks.
fn settle_lan(world: &mut TestCluster) -> Vec<model::Task> {
    let active = |world: &TestCluster| {
        Vec::from_iter(world.tasks("web").into_iter().filter(|task| task.node.is_some() && task.needs_networks()))
    };
    let address = |task: &model::Task| task.status.container.as_ref()?.attachments.first()?.addresses.first().copied();

    for _ in 0..100 {
        let version = world.state.version;
        world.reconcile();
        let lan = net(world, NET).clone();
        for task in active(world) {
            let here = active(world).iter().filter(|other| other.node == task.node).count();
            assert!(here <= lan.leases[&task.node.unwrap()].len(), "{} would be rejected", task.name);
            assert!(address(&task).is_none_or(|at| lan.leases[&task.node.unwrap()].iter().any(|it| it.contains(at))));
        }

        world.run_agents();
        for task in active(world).iter().filter(|task| task.status.container.is_some() && address(task).is_none()) {
            let used = Vec::from_iter(active(world).iter().filter_map(address));
            let free = lan.leases[&task.node.unwrap()].iter().map(IpSubnet::network).find(|at| !used.contains(at));
            let mut container = task.status.container.clone().unwrap();
            container.attachments = vec![model::Attachment { network: lan.id, addresses: vec![free.unwrap()] }];
            world.report(task, task.status.state, |status| status.container = Some(container));
        }
        if world.state.version == version && !world.advance_to_deadline() {
            break;
        }
    }
    active(world).into_iter().filter(|task| task.status.state == model::TaskState::Running).collect()
}

#[test]
fn full_lan_range_survives_an_update_a_drain_and_a_lost_manager() {
    use model::UpdateOrder::{StartFirst, StopFirst};

    for (count, order, attachable) in
        [(1, StopFirst, false), (1, StartFirst, true), (4, StartFirst, false), (8, StopFirst, true)]
    {
        let mut world = full_lan(count, order, attachable);
        let settle = |world: &mut TestCluster| {
            let running = settle_lan(world);
            assert_eq!(running.len(), count as usize);
            running
        };
        settle(&mut world);

        world.update("web", |spec| spec.container.image = "two".into());
        let running = settle(&mut world);
        assert!(running.iter().all(|task| task.spec.container.image == "two"));

        let drained = world.state.nodes[&running[0].node.unwrap()].clone();
        let spec = model::NodeSpec { availability: model::Availability::Drain, ..drained.spec.clone() };
        world.apply([Command::UpdateNode { node: drained.id, spec, expected_version: drained.meta.version }]);
        let running = settle(&mut world);
        assert!(running.iter().all(|task| task.node != Some(drained.id)));

        world.apply([Command::SetNodeState { node: running[0].node.unwrap(), state: model::NodeState::Down }]);
        assert!(settle(&mut world).iter().all(|task| task.node != running[0].node));

        world.update("web", |spec| spec.mode = replicas(count + 2));
        settle(&mut world);
    }
}

#[test]
fn endpoint_keeps_its_vip_when_it_moves_to_another_service() {
    let release = |selected: &[&str]| {
        stack(["blue", "green"].map(|key| {
            let endpoint = selected.contains(&key).then(|| "name=web,port=80:8080".parse().unwrap());
            ServiceSpec { endpoints: endpoint.into_iter().collect(), ..rolling(key, |_| ()) }
        }))
    };

    let mut world = TestCluster::new(1);
    let mut addresses = BTreeSet::new();
    for selected in [vec!["blue", "green"], vec!["blue"], vec!["green"]] {
        world.up(release(&selected)).unwrap();
        world.finish();

        let vips = world.state.services.values().flat_map(|service| &service.endpoint.vips);
        let named = Vec::from_iter(vips.filter(|vip| vip.key.is_some()).map(|vip| vip.address));
        assert_eq!(named.len(), selected.len());
        addresses.extend(named);
    }

    assert_eq!(addresses.len(), 1);
    assert_eq!(world.task("blue").spec_version, 1);
}
