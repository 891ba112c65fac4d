//! Tests of static IP reservations for standalone containers.

use std::net::IpAddr;

use model::ReservationStatus::{self, Granted, Open, Taken};
use model::{AddressClaim, AttachmentSpec, IpSubnet, Network, NetworkMode, NodeDescription, NodeState, ServiceSpec};

use super::networks::{cluster_of, create, shared};
use crate::nodes::assignment::{AffectedNodes, assignments};
use crate::state::{ApplyError, Command};
use crate::test_fixture::{TestCluster, description, node, on, service, stack};

/// Returns a three-node cluster with a network whose address blocks are not allocated yet.
fn unallocated_cluster(subnet: &str) -> TestCluster {
    let mut world = cluster_of(3);
    create(&mut world, shared("front", &[subnet])).unwrap();
    world
}

/// Returns a three-node cluster whose address blocks start at .64, .72 and .80.
fn cluster() -> TestCluster {
    let mut world = unallocated_cluster("10.7.0.0/24");
    world.converge();
    world
}

fn front(world: &TestCluster) -> &Network {
    world.state.network_named("front").unwrap()
}

fn at(last: u8) -> IpAddr {
    [10, 7, 0, last].into()
}

fn report_claims(world: &mut TestCluster, number: u128, claims: Vec<AddressClaim>) {
    let description = NodeDescription { hostname: format!("host{number}"), claims, ..description() };
    world.apply([Command::RegisterNode { node: node(number), description }]);
}

fn claim_of(world: &TestCluster, number: u128) -> Option<AddressClaim> {
    front(world).claims.iter().find(|claim| claim.node == node(number)).cloned()
}

/// Has a node claim an address, falsely reporting the claim as granted. Returns the resulting verdict.
fn claim_address(world: &mut TestCluster, number: u128, address: IpAddr, ticket: u64) -> Option<ReservationStatus> {
    let claim = AddressClaim::new(front(world).id, address, node(number), "db".into(), ticket);
    report_claims(world, number, vec![AddressClaim { status: Granted, ..claim }]);
    claim_of(world, number).map(|claim| claim.status)
}

/// Returns whether node 3 has a host route for `address` to node 1.
fn is_routed(world: &TestCluster, address: IpAddr) -> bool {
    let assigned = assignments(&world.state, node(3));
    assigned.networks[&front(world).id].remote_prefixes[&node(1)].contains(&IpSubnet::new(address, 32).unwrap())
}

fn web(ipv4_address: Option<IpAddr>) -> model::Stack {
    let network = NetworkMode::Networks(vec![AttachmentSpec { ipv4_address, ..on("front") }]);
    stack([ServiceSpec { network, ..service("web") }])
}

#[test]
fn static_ip_stays_with_first_claimant_until_released_or_node_removed() {
    let mut world = cluster();
    assert_eq!(claim_address(&mut world, 1, [10, 8, 0, 1].into(), 1), None);
    let before = world.state.clone();
    assert_eq!(claim_address(&mut world, 1, at(200), 1), Some(Granted));
    assert!(is_routed(&world, at(200)));
    assert!(AffectedNodes::between(&before, &world.state).contains(node(3)));

    world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    assert_eq!(
        claim_address(&mut world, 2, at(200), 1),
        Some(Taken("container db on node host1".into())),
        "the container may still be running on the down node"
    );
    assert_eq!(claim_address(&mut world, 1, at(200), 2), Some(Granted), "a restarted daemon keeps its claim");

    report_claims(&mut world, 1, Vec::new());
    assert!(!is_routed(&world, at(200)));
    assert_eq!(claim_address(&mut world, 2, at(200), 2), Some(Granted));
    world.apply([Command::RemoveNode { node: node(2), force: true, volumes: Default::default() }]);
    assert_eq!(front(&world).claims, []);
}

#[test]
fn static_ip_in_another_nodes_block_needs_that_nodes_approval() {
    let mut world = cluster();
    let address = front(&world).leases[&node(2)][0].nth(5).unwrap();
    assert_eq!(claim_address(&mut world, 1, address, 1), Some(Open));
    let answer = |world: &TestCluster, status| vec![AddressClaim { status, ..claim_of(world, 1).unwrap() }];
    let yes = answer(&world, Granted);
    let no = answer(&world, Taken("container x".into()));

    for (number, response, is) in [(1, &yes, false), (3, &yes, false), (2, &yes, true), (2, &no, true)] {
        report_claims(&mut world, number, response.clone());
        assert_eq!(is_routed(&world, address), is, "{number}: {response:?}");
    }

    report_claims(&mut world, 1, Vec::new());
    assert_eq!(claim_address(&mut world, 1, address, 1), Some(Open));
    report_claims(&mut world, 2, yes);
    assert!(!is_routed(&world, address), "the address may have been allocated since that response");

    let no = answer(&world, Taken("container x".into()));
    report_claims(&mut world, 2, no);
    assert_eq!(claim_of(&world, 1).unwrap().status, Taken("container x on node host2".into()));
}

#[test]
fn service_addresses_and_static_ip_claims_exclude_each_other() {
    let mut world = cluster();
    world.up(web(Some(at(200)))).unwrap();
    let planned =
        crate::scheduling::allocator::allocate(&world.state, &crate::scheduling::dirty_set::DirtySet::everything());
    assert_eq!(claim_address(&mut world, 1, at(1), 1), Some(Granted));
    assert!(matches!(world.try_apply(planned), Err(ApplyError::Stale { .. })));

    world.converge();
    assert_eq!(world.service("web").endpoint.vips[0].address, at(2));
    for last in [2, 200] {
        assert_eq!(claim_address(&mut world, 2, at(last), 1), Some(Taken("service shop-web".into())));
    }

    let refused = world.up(web(Some(at(1)))).unwrap_err().to_string();
    assert_eq!(refused, "service shop-web: address 10.7.0.1 already belongs to container db on node host1");
}

#[test]
fn claimed_address_never_becomes_a_gateway() {
    // The subnet has three blocks, starting at .8, .16 and .24.
    let mut world = unallocated_cluster("10.7.0.0/27");
    assert_eq!(
        [(1, 8), (2, 17)].map(|(number, last)| claim_address(&mut world, number, at(last), 1)),
        [Some(Granted), Some(Granted)]
    );

    world.converge();
    assert_eq!([8, 17].map(|last| front(&world).block_owner(at(last)).is_some()), [false, true]);
    assert!(crate::scheduling::allocator::exhausted_range(&world.state, front(&world), node(3)).is_some());
    report_claims(&mut world, 1, Vec::new());
    world.converge();
    assert_eq!(front(&world).leases.len(), 3);
}

#[test]
fn static_ip_claims_are_limited_and_sent_only_to_affected_nodes() {
    let mut world = unallocated_cluster("10.7.0.0/16");
    world.converge();
    let network = front(&world).id;
    for who in 1..=3u8 {
        let address =
            |number: u16| IpAddr::from([10, 7, 100 + 4 * who + number.to_be_bytes()[0], number.to_be_bytes()[1]]);
        let claim = |number| AddressClaim::new(network, address(number), node(who.into()), "db".into(), 1);
        report_claims(&mut world, who.into(), (0..1000).map(claim).collect());
    }

    assert_eq!(front(&world).claims.len(), 2048);
    let sent = &assignments(&world.state, node(3)).networks[&network];
    assert_eq!((sent.claims.len(), sent.fixed.len()), (48, 2048));
}

#[test]
fn node_that_has_left_holds_no_address() {
    let mut world = cluster();
    assert_eq!(claim_address(&mut world, 2, at(200), 1), Some(Granted));
    world.apply([Command::NodeLeft { node: node(2) }]);

    assert_eq!(claim_address(&mut world, 2, at(200), 1), None, "this description was in flight");
    assert_eq!(claim_address(&mut world, 3, at(200), 1), Some(Granted));
    assert_eq!(claim_address(&mut world, 3, at(75), 1), Some(Granted), "this address is in the node's block");
}
