//! Tests of networks that belong to no stack.

use model::{NetworkId, NetworkMode, NetworkSpec, RootCa, SecretData, ServiceSpec, Stack, StandaloneEndpoint};

use crate::state::{ApplyError, Command};
use crate::test_fixture::{NET, STACK, TestCluster, description, network, node, on, rolling, service, stack};

/// Returns a swarm of two nodes.
fn cluster() -> TestCluster {
    cluster_of(2)
}

pub(crate) fn cluster_of(nodes: u128) -> TestCluster {
    let mut world = TestCluster::new(nodes);
    let none = SecretData::default;
    let ca_key = none();
    let worker_secret = none();
    let manager_secret = none();
    let unlock_key = none();
    let ca = "ca".into();
    let signer = String::new();
    let identity = RootCa { ca, ca_key, signer, worker_secret, manager_secret, unlock_key, next: None };
    world.state.cluster_mut().identity = Some(identity);
    for number in 1..=nodes {
        world.state.nodes.modify(node(number), |it| it.key = number.to_be_bytes().to_vec());
    }
    world
}

pub(super) fn shared(name: &str, subnets: &[&str]) -> NetworkSpec {
    NetworkSpec { stack: None, attachable: true, driver: "overlay".into(), ..network(name, subnets) }
}

pub(crate) fn create(world: &mut TestCluster, spec: NetworkSpec) -> Result<NetworkId, ApplyError> {
    let name = spec.name.clone();
    let ids = crate::state::IdSource::new(world.ids.next_id());
    world.try_apply([Command::CreateNetwork { spec: Box::new(spec), ids }])?;
    Ok(world.state.network_named(&name).unwrap().id)
}

#[test]
fn network_create_requires_swarm_and_unique_name_and_subnet() {
    let mut alone = TestCluster::new(1);
    assert_eq!(create(&mut alone, shared("front", &[])), Err(ApplyError::NotInSwarm));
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
    assert!(matches!(refused, ApplyError::NotInStack { .. }));

    let subnets = [("10.8.0.0/16".parse().unwrap(), "device eth0".to_owned())].into();
    let description = model::NodeDescription { hostname: "host2".into(), subnets, ..description() };
    world.apply([Command::RegisterNode { node: node(2), description }]);
    let refused = create(&mut world, shared("other", &["10.8.7.0/24"])).unwrap_err().to_string();
    assert!(refused.contains("which is in use on node host2 (device eth0)"), "{refused}");
}

#[test]
fn network_in_use_cannot_be_removed() {
    let mut world = cluster();
    let front = create(&mut world, shared("front", &[])).unwrap();
    let withdraw = |world: &mut TestCluster, network| world.try_apply([Command::WithdrawNetwork { network }]).map(drop);
    let in_use = |by: &str| Err(ApplyError::NetworkInUse { network: "front".into(), users: by.into() });

    // One service in a stack and one standalone service.
    let web = ServiceSpec { network: NetworkMode::Networks(vec![on(NET), on("front")]), ..rolling("web", |_| ()) };
    world.up(Stack { external_networks: vec!["front".into()], ..stack([web]) }).unwrap();
    let alone = ServiceSpec {
        name: "alone".into(),
        stack: None,
        network: NetworkMode::Networks(vec![on("front")]),
        ..service("alone")
    };

    let ids = crate::state::IdSource::new(world.ids.next_id());
    world.apply([Command::CreateService { spec: Box::new(alone), ids }]);
    world.converge();
    let mut services =
        [(world.service("web").id, "shop-web"), (world.state.service_named("alone").unwrap().id, "alone")];
    services.sort_unstable();
    assert_eq!(withdraw(&mut world, front), in_use(&services.map(|(_, name)| format!("service {name}")).join(", ")));

    let service = world.state.service_named("alone").unwrap();
    let (service, expected_version) = (service.id, service.meta.version);
    world.apply([Command::WithdrawService { service, expected_version }]);

    // A service's rollback target also keeps the network in use.
    world.update("web", |spec| spec.network = NetworkMode::Networks(vec![on(NET)]));
    world.finish();
    let refused = withdraw(&mut world, front).unwrap_err().to_string();
    assert!(refused.contains("service shop-web, which was on it before its last update"), "{refused}");

    let net = world.state.network_named(NET).unwrap().id;
    let refused = withdraw(&mut world, net).unwrap_err().to_string();
    assert!(refused.starts_with("network shop_default belongs to stack shop: use `orca down`"), "{refused}");
    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    world.converge();

    let attached =
        |network| StandaloneEndpoint { network, names: vec!["db".into(), "abc".into()], addresses: Vec::new() };
    let register = |attached| {
        let description = model::NodeDescription { hostname: "host2".into(), attached, ..description() };
        Command::RegisterNode { node: node(2), description }
    };
    world.apply([register(vec![attached(front)])]);
    assert_eq!(withdraw(&mut world, front), in_use("container db on node host2"));

    world.apply([register(Vec::new())]);
    assert_eq!(withdraw(&mut world, front), Ok(()));
    assert!(matches!(withdraw(&mut world, front), Err(ApplyError::NotFound { .. })));
    let bridge = world.state.network_named("bridge").unwrap().id;
    assert!(matches!(withdraw(&mut world, bridge), Err(ApplyError::NotFound { .. })));
}
