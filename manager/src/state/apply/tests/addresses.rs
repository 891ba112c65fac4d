//! Tests of static IP reservations for standalone containers.

use std::net::IpAddr;

use model::ClaimVerdict::{self, Granted, Open, Taken};
use model::{AddressClaim, AttachmentSpec, IpSubnet, Network, NetworkMode, NodeDescription, NodeState, ServiceSpec};

use super::networks::{cluster_of, create, shared};
use crate::assignment::{Audience, assignments};
use crate::state::{Command, Refusal};
use crate::world::{World, description, node, on, service, stack};

/// Returns a three-node cluster with a network whose address blocks are not allocated yet.
fn unsettled(subnet: &str) -> World {
    let mut world = cluster_of(3);
    create(&mut world, shared("front", &[subnet])).unwrap();
    world
}

/// Returns a three-node cluster whose address blocks start at .64, .72 and .80.
fn cluster() -> World {
    let mut world = unsettled("10.7.0.0/24");
    world.converge();
    world
}

fn front(world: &World) -> &Network {
    world.state.network_named("front").unwrap()
}

fn at(last: u8) -> IpAddr {
    [10, 7, 0, last].into()
}

fn say(world: &mut World, who: u128, claims: Vec<AddressClaim>) {
    let description = NodeDescription { hostname: format!("host{who}"), claims, ..description() };
    world.take([Command::RegisterNode { node: node(who), description }]);
}

fn claim_of(world: &World, who: u128) -> Option<AddressClaim> {
    front(world).claims.iter().find(|claim| claim.node == node(who)).cloned()
}

/// Has a node claim an address, falsely reporting the claim as granted. Returns the resulting verdict.
fn ask(world: &mut World, who: u128, address: IpAddr, ticket: u64) -> Option<ClaimVerdict> {
    let claim = AddressClaim::new(front(world).id, address, node(who), "db".into(), ticket);
    say(world, who, vec![AddressClaim { verdict: Granted, ..claim }]);
    claim_of(world, who).map(|claim| claim.verdict)
}

/// Returns whether node 3 has a host route for `address` to node 1.
fn is_routed(world: &World, address: IpAddr) -> bool {
    let told = assignments(&world.state, node(3));
    told.networks[&front(world).id].foreign[&node(1)].contains(&IpSubnet::new(address, 32).unwrap())
}

fn web(ipv4_address: Option<IpAddr>) -> model::Stack {
    let network = NetworkMode::Networks(vec![AttachmentSpec { ipv4_address, ..on("front") }]);
    stack([ServiceSpec { network, ..service("web") }])
}

#[test]
fn the_first_to_ask_has_an_address_until_it_gives_it_back_or_is_removed() {
    let mut world = cluster();
    assert_eq!(ask(&mut world, 1, [10, 8, 0, 1].into(), 1), None);
    let before = world.state.clone();
    assert_eq!(ask(&mut world, 1, at(200), 1), Some(Granted));
    assert!(is_routed(&world, at(200)) && Audience::between(&before, &world.state).has(node(3)));
    world.take([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
    assert_eq!(
        ask(&mut world, 2, at(200), 1),
        Some(Taken("container db on node host1".into())),
        "the container may still be running on the down node"
    );
    assert_eq!(ask(&mut world, 1, at(200), 2), Some(Granted), "a restarted daemon keeps its claim");
    say(&mut world, 1, Vec::new());
    assert!(!is_routed(&world, at(200)));
    assert_eq!(ask(&mut world, 2, at(200), 2), Some(Granted));
    world.take([Command::RemoveNode { node: node(2), force: true }]);
    assert_eq!(front(&world).claims, []);
}

#[test]
fn an_address_in_the_part_of_another_node_is_that_ones_to_give() {
    let mut world = cluster();
    let address = front(&world).leases[&node(2)][0].nth(5).unwrap();
    assert_eq!(ask(&mut world, 1, address, 1), Some(Open));
    let answer = |world: &World, verdict| vec![AddressClaim { verdict, ..claim_of(world, 1).unwrap() }];
    let (yes, no) = (answer(&world, Granted), answer(&world, Taken("container x".into())));
    for (who, word, is) in [(1, &yes, false), (3, &yes, false), (2, &yes, true), (2, &no, true)] {
        say(&mut world, who, word.clone());
        assert_eq!(is_routed(&world, address), is, "{who}: {word:?}");
    }
    say(&mut world, 1, Vec::new());
    assert_eq!(ask(&mut world, 1, address, 1), Some(Open));
    say(&mut world, 2, yes);
    assert!(!is_routed(&world, address), "the address may have been allocated since that response");
    let no = answer(&world, Taken("container x".into()));
    say(&mut world, 2, no);
    assert_eq!(claim_of(&world, 1).unwrap().verdict, Taken("container x on node host2".into()));
}

#[test]
fn services_and_containers_keep_off_each_others_addresses() {
    let mut world = cluster();
    world.up(web(Some(at(200)))).unwrap();
    let planned = crate::allocator::allocate(&world.state, &crate::scope::Scope::everything());
    assert_eq!(ask(&mut world, 1, at(1), 1), Some(Granted));
    assert!(matches!(world.entry(planned), Err(Refusal::Stale { .. })));
    world.converge();
    assert_eq!(world.service("web").endpoint.vips[0].address, at(2));
    for last in [2, 200] {
        assert_eq!(ask(&mut world, 2, at(last), 1), Some(Taken("service shop-web".into())));
    }
    let refused = world.up(web(Some(at(1)))).unwrap_err().to_string();
    assert_eq!(refused, "service shop-web: address 10.7.0.1 already belongs to container db on node host1");
}

#[test]
fn no_node_gets_a_claimed_address_for_its_gateway() {
    // The subnet has three blocks, starting at .8, .16 and .24.
    let mut world = unsettled("10.7.0.0/27");
    assert_eq!([(1, 8), (2, 17)].map(|(who, last)| ask(&mut world, who, at(last), 1)), [Some(Granted), Some(Granted)]);
    world.converge();
    assert_eq!([8, 17].map(|last| front(&world).lessee_of(at(last)).is_some()), [false, true]);
    assert!(!crate::allocator::can_lease(front(&world), node(3)));
    say(&mut world, 1, Vec::new());
    world.converge();
    assert_eq!(front(&world).leases.len(), 3);
}

#[test]
fn claims_are_bounded_per_network_and_sent_only_to_the_nodes_they_concern() {
    let mut world = unsettled("10.7.0.0/16");
    world.converge();
    let network = front(&world).id;
    for who in 1..=3u8 {
        let address =
            |number: u16| IpAddr::from([10, 7, 100 + 4 * who + number.to_be_bytes()[0], number.to_be_bytes()[1]]);
        let claim = |number| AddressClaim::new(network, address(number), node(who.into()), "db".into(), 1);
        say(&mut world, who.into(), (0..1000).map(claim).collect());
    }
    assert_eq!(front(&world).claims.len(), 2048);
    let sent = &assignments(&world.state, node(3)).networks[&network];
    assert_eq!((sent.claims.len(), sent.fixed.len()), (48, 2048));
}
