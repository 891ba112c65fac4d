//! Tests that a range is full only when its addresses are used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use model::{IpSubnet, Ipam, Network, NetworkSpec, NodeDescription, NodeId, ServiceSpec, Stack, StandaloneEndpoint};
use proptest::prelude::*;

use crate::scheduling::address_space::{Area, Layout};
use crate::state::Command;
use crate::test_fixture::{NET, TestCluster, description, network, node, replicas, service, stack};

/// A cluster with one attachable network, and agents that run standalone containers on it.
struct World {
    cluster: TestCluster,
    spec: NetworkSpec,
    /// How many containers each node should run.
    wanted: BTreeMap<NodeId, usize>,
    /// The addresses of those that run.
    running: BTreeMap<NodeId, Vec<IpAddr>>,
}

impl World {
    fn new(cluster: TestCluster, subnets: &[&str]) -> Self {
        let has_ipv6 = subnets.iter().any(|subnet| subnet.contains(':'));
        let ipam = Ipam { ipv6: has_ipv6, no_ipv4: has_ipv6, ..Ipam::default() };
        let spec = NetworkSpec { attachable: true, driver: "overlay".into(), ipam, ..network(NET, subnets) };

        let mut world = Self { cluster, spec, wanted: BTreeMap::new(), running: BTreeMap::new() };
        world.deploy(1);
        world
    }

    fn network(&self) -> &Network {
        self.cluster.state.network_named(NET).unwrap()
    }

    /// Leaves the network with this number of services, which have a VIP and no task.
    fn deploy(&mut self, services: usize) {
        let idle = (0..services).map(|number| ServiceSpec { mode: replicas(0), ..service(&format!("s{number}")) });
        let declared = Stack { networks: vec![self.spec.clone()], ..stack(idle) };
        self.cluster.up_with(declared, |apply| apply.remove_orphans = true).unwrap();
        self.settle();
    }

    /// Starts or stops containers on a node in one step, until it has `count`.
    fn scale(&mut self, number: u128, count: usize) {
        self.wanted.insert(node(number), count);
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            let version = self.cluster.state.version;
            self.cluster.reconcile();
            for (node, count) in self.wanted.clone() {
                self.run_agent(node, count);
            }
            if self.cluster.state.version == version {
                return;
            }
        }
        panic!("the leases keep changing");
    }

    fn run_agent(&mut self, node: NodeId, count: usize) {
        let id = self.network().id;
        let usable = self.usable(node);
        let running = self.running.entry(node).or_default();
        running.truncate(count);
        assert!(running.iter().all(|address| usable.contains(address)), "a running container has lost its address");

        let free = Vec::from_iter(usable.into_iter().filter(|address| !running.contains(address)));
        running.extend(free.into_iter().take(count - running.len()));

        let endpoint = |address: &IpAddr| StandaloneEndpoint { network: id, names: vec![], addresses: vec![*address] };
        let description = NodeDescription {
            attached: running.iter().map(endpoint).collect(),
            address_demand: [(id, count as u32)].into(),
            ..description()
        };
        if self.cluster.state.nodes[&node].description != description {
            self.cluster.apply([Command::RegisterNode { node, description }]);
        }
    }

    fn blocks(&self, node: NodeId) -> &[IpSubnet] {
        self.network().leases.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Returns the addresses that a node can give to containers. It takes the first of each subnet for itself.
    fn usable(&self, node: NodeId) -> Vec<IpAddr> {
        let in_subnet = |subnet: &IpSubnet| {
            let all = self.blocks(node).iter().flat_map(|block| (0..block.size()).filter_map(|at| block.nth(at)));
            Vec::from_iter(all.filter(|address| subnet.is_usable(*address)).skip(1))
        };
        self.network().subnets.iter().flat_map(in_subnet).collect()
    }

    fn containers(&self, number: u128) -> usize {
        self.running[&node(number)].len()
    }

    fn vips(&self) -> BTreeSet<IpAddr> {
        self.cluster.state.services.values().flat_map(|it| &it.endpoint.vips).map(|vip| vip.address).collect()
    }

    /// Returns whether a block is free, or is unused on a node that waits for nothing.
    fn has_unused_block(&self, area: Area) -> bool {
        let is_idle = |(node, running): (&NodeId, &Vec<IpAddr>)| {
            let is_unused = |block: &IpSubnet| !running.iter().any(|address| block.contains(*address));
            running.len() == self.wanted[node] && self.blocks(*node).iter().skip(1).any(is_unused)
        };
        Layout::all(&self.cluster.state, self.network()).any(|layout| layout.has_free_block(area))
            || self.running.iter().any(is_idle)
    }
}

#[test]
fn lease_grows_with_standalone_containers() {
    for (subnets, count) in [
        (&["10.1.0.0/18"][..], 2_000),
        // All but the node's own address, the last one, and the first block of the VIPs.
        (&["10.1.0.0/24"], 246),
        (&["10.1.0.0/24", "10.2.0.0/24"], 492),
        (&["fd00::/120"], 250),
    ] {
        let mut world = World::new(TestCluster::new(1), subnets);
        world.scale(1, count);
        assert_eq!(world.containers(1), count, "{subnets:?}");
    }
}

#[test]
fn idle_blocks_go_to_the_node_or_the_services_that_need_them() {
    let mut world = World::new(TestCluster::new(3), &["10.1.0.0/24"]);
    world.scale(1, 100);
    world.scale(1, 2);
    assert!(world.usable(node(1)).len() >= 100, "a node keeps its blocks while others are free");

    world.scale(2, 200);
    assert_eq!(world.containers(2), 200);
    assert_eq!(world.blocks(node(1)).len(), 1);

    world.scale(2, 0);
    world.deploy(200);
    assert_eq!(world.vips().len(), 200);

    world.scale(3, 150);
    assert!(world.containers(3) < 50);
    world.deploy(1);
    assert_eq!(world.containers(3), 150);
}

#[test]
fn node_keeps_its_blocks_while_the_managers_do_not_know_its_addresses() {
    let starting = |world: &World| {
        let address_demand = [(world.network().id, 1)].into();
        Command::RegisterNode { node: node(1), description: NodeDescription { address_demand, ..description() } }
    };
    let down = |_: &World| Command::SetNodeState { node: node(1), state: model::NodeState::Down };

    for change in [starting, down] {
        let mut world = World::new(TestCluster::new(2), &["10.1.0.0/24"]);
        world.scale(1, 100);
        world.scale(1, 0);
        world.wanted.clear();
        let held = world.blocks(node(1)).to_vec();

        world.cluster.apply([change(&world)]);
        world.scale(2, 200);
        assert_eq!(world.blocks(node(1)), held);
    }
}

#[test]
fn vips_continue_outside_their_block_and_leave_one_for_a_node() {
    for (subnet, services, expected) in [("10.1.0.0/24", 300, 246), ("fd00::/120", 100, 100)] {
        let mut world = World::new(TestCluster::new(1), &[subnet]);
        world.deploy(services);
        assert_eq!(world.vips().len(), expected, "{subnet}");

        world.scale(1, 2);
        assert_eq!(world.containers(1), 2, "{subnet}");
    }
}

#[test]
fn slash_24_runs_100_services_with_a_task_each() {
    let mut cluster = TestCluster::new(3);
    let services = (0..100).map(|number| service(&format!("s{number}")));
    cluster.up(Stack { networks: vec![network(NET, &["10.1.0.0/24"])], ..stack(services) }).unwrap();
    cluster.reconcile();

    assert!(cluster.state.tasks.values().all(|task| task.node.is_some()));
    for (node, blocks) in &cluster.state.network_named(NET).unwrap().leases {
        let leased: u128 = blocks.iter().map(IpSubnet::size).sum();
        assert!(leased > cluster.state.tasks_on(*node).count() as u128, "{blocks:?}");
    }
}

#[test]
fn worker_cannot_take_a_whole_network_by_reporting_containers() {
    for (subnet, most) in [("10.1.0.0/24", 128), ("10.1.0.0/18", 1024)] {
        let mut world = World::new(TestCluster::joined(), &[subnet]);
        let address_demand = [(world.network().id, u32::MAX)].into();
        let description = NodeDescription { address_demand, ..description() };
        world.cluster.apply([Command::RegisterNode { node: node(9), description }]);
        world.settle();

        let usable = world.usable(node(9)).len();
        assert!((most..=most + 32).contains(&usable), "{subnet}: {usable}");
        world.scale(1, 80);
        assert_eq!(world.containers(1), 80, "{subnet}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn nothing_waits_while_a_block_is_unused(
        subnet in prop::sample::select(vec!["10.1.0.0/27", "10.1.0.0/26", "10.1.0.0/25"]),
        steps in prop::collection::vec((0..4_u128, 0..70_usize), 1..8),
    ) {
        let mut world = World::new(TestCluster::new(3), &[subnet]);

        for (number, count) in steps {
            match number {
                0 => world.deploy(count / 2 + 1),
                _ => world.scale(number, count),
            }

            if world.wanted.iter().any(|(node, count)| world.running[node].len() < *count) {
                prop_assert!(!world.has_unused_block(Area::Anywhere), "a container waits");
            }
            if world.vips().len() < world.cluster.state.services.len() {
                prop_assert!(!world.has_unused_block(Area::Anywhere), "a service waits");
            }
        }
    }
}
