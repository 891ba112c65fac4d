//! Tests of networks that belong to no stack.

use model::{Attached, ClusterIdentity, NetworkId, NetworkMode, NetworkSpec, SecretData, ServiceSpec, Stack};

use crate::state::{Command, Refusal};
use crate::world::{NET, STACK, World, description, network, node, on, rolling, service, stack};

/// Returns a swarm of two nodes.
fn cluster() -> World {
    cluster_of(2)
}

pub(super) fn cluster_of(nodes: u128) -> World {
    let mut world = World::new(nodes);
    let none = SecretData::default;
    let (ca_key, worker_secret, manager_secret, unlock_key) = (none(), none(), none(), none());
    let (ca, signer) = ("ca".into(), String::new());
    let identity = ClusterIdentity { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
    world.state.cluster_mut().identity = Some(identity);
    world
}

pub(super) fn shared(name: &str, subnets: &[&str]) -> NetworkSpec {
    NetworkSpec { stack: None, attachable: true, driver: "overlay".into(), ..network(name, subnets) }
}

pub(super) fn create(world: &mut World, spec: NetworkSpec) -> Result<NetworkId, Refusal> {
    let (name, ids) = (spec.name.clone(), crate::state::IdSource::new(world.ids.draw()));
    world.entry([Command::CreateNetwork { spec: Box::new(spec), ids }])?;
    Ok(world.state.network_named(&name).unwrap().id)
}

#[test]
fn a_cluster_has_networks_of_no_stack_and_a_lone_node_has_none() {
    let mut alone = World::new(1);
    assert_eq!(create(&mut alone, shared("front", &[])), Err(Refusal::NotOpen));
    let mut world = cluster();
    let front = create(&mut world, shared("front", &["10.7.0.0/24"])).unwrap();
    let back = create(&mut world, shared("back", &[])).unwrap();
    world.converge();
    // Unused networks are kept, and standalone containers on every node may join them.
    assert_eq!(world.state.networks[&front].leases.len(), 2);
    assert_eq!(world.state.networks[&back].subnets.len(), 1);
    for name in ["front", "bridge", "host", "none", "default"] {
        let refused = create(&mut world, shared(name, &[])).unwrap_err().to_string();
        assert_eq!(refused, format!("network {name} already exists"));
    }
    let refused = create(&mut world, shared("other", &["10.7.0.128/25"])).unwrap_err().to_string();
    assert_eq!(refused, "network other: subnet 10.7.0.128/25 overlaps with 10.7.0.0/24 of network front");
    let refused = create(&mut world, network("shop_x", &[])).unwrap_err();
    assert!(matches!(refused, Refusal::NotOfStack { .. }));
    let subnets = [("10.8.0.0/16".parse().unwrap(), "device eth0".to_owned())].into();
    let description = model::NodeDescription { hostname: "host2".into(), subnets, ..description() };
    world.take([Command::RegisterNode { node: node(2), description }]);
    let refused = create(&mut world, shared("other", &["10.8.7.0/24"])).unwrap_err().to_string();
    assert!(refused.contains("which is in use on node host2 (device eth0)"), "{refused}");
}

#[test]
fn it_stays_with_all_that_is_on_it() {
    let mut world = cluster();
    let front = create(&mut world, shared("front", &[])).unwrap();
    let withdraw = |world: &mut World, network| world.entry([Command::WithdrawNetwork { network }]).map(drop);
    let in_use = |by: &str| Err(Refusal::NetworkInUse { network: "front".into(), users: by.into() });
    // One service in a stack and one standalone service.
    let web = ServiceSpec { network: NetworkMode::Networks(vec![on(NET), on("front")]), ..rolling("web", |_| ()) };
    world.up(Stack { external_networks: vec!["front".into()], ..stack([web]) }).unwrap();
    let alone = ServiceSpec {
        name: "alone".into(),
        stack: None,
        network: NetworkMode::Networks(vec![on("front")]),
        ..service("alone")
    };
    let ids = crate::state::IdSource::new(world.ids.draw());
    world.take([Command::CreateService { spec: Box::new(alone), ids }]);
    world.converge();
    let mut services =
        [(world.service("web").id, "shop-web"), (world.state.service_named("alone").unwrap().id, "alone")];
    services.sort_unstable();
    assert_eq!(withdraw(&mut world, front), in_use(&services.map(|(_, name)| format!("service {name}")).join(", ")));
    let service = world.state.service_named("alone").unwrap();
    let (service, seen) = (service.id, service.meta.version);
    world.take([Command::WithdrawService { service, seen }]);
    // A service's rollback target also keeps the network in use.
    world.update("web", |spec| spec.network = NetworkMode::Networks(vec![on(NET)]));
    world.finish();
    let refused = withdraw(&mut world, front).unwrap_err().to_string();
    assert!(refused.contains("service shop-web, which was on it before its last update"), "{refused}");
    let net = world.state.network_named(NET).unwrap().id;
    let refused = withdraw(&mut world, net).unwrap_err().to_string();
    assert!(refused.starts_with("network shop_default belongs to stack shop: use `orca down`"), "{refused}");
    world.take([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.converge();
    let attached = |network| Attached { network, names: vec!["db".into(), "abc".into()], addresses: Vec::new() };
    let say = |attached| {
        let description = model::NodeDescription { hostname: "host2".into(), attached, ..description() };
        Command::RegisterNode { node: node(2), description }
    };
    world.take([say(vec![attached(front)])]);
    assert_eq!(withdraw(&mut world, front), in_use("container db on node host2"));
    world.take([say(Vec::new())]);
    assert_eq!(withdraw(&mut world, front), Ok(()));
    assert!(matches!(withdraw(&mut world, front), Err(Refusal::NotFound { .. })));
    let bridge = world.state.network_named("bridge").unwrap().id;
    assert!(matches!(withdraw(&mut world, bridge), Err(Refusal::NotFound { .. })));
}
