//! Tests of cluster bootstrap, node state changes and object removal.

use model::{ClusterId, MeshKey, NetworkId, NodeDescription, NodeState, WireGuardEndpoint};

use crate::rules::apply::apply;
use crate::state::{ApplyError, Command, Entry, Event, State};
use crate::test_fixture::{NET, STACK, TestCluster, description, node, secret, secret_file, service, stack};

#[test]
fn second_bootstrap_is_rejected() {
    let mut world = TestCluster::new(0);
    assert!(world.state.network_named("bridge").unwrap().spec.attachable);
    let again = Command::Bootstrap { cluster: ClusterId::from_random(3), bridge: NetworkId::from_random(4) };
    assert!(matches!(world.try_apply([again]), Err(ApplyError::AlreadyExists { kind: "cluster", .. })));
}

#[test]
fn down_node_becomes_ready_when_it_registers_again() {
    let mut world = TestCluster::new(1);
    let mark = |state| Command::SetNodeState { node: node(1), state };
    let made = world.state.nodes[&node(1)].meta.created_at;
    assert_eq!(world.apply([mark(NodeState::Down)]), [Event::Node(node(1))]);
    assert_eq!(world.apply([mark(NodeState::Down)]), [], "repeating the same state emits no event");
    world.apply([Command::RegisterNode { node: node(1), description: description() }]);
    let now = &world.state.nodes[&node(1)];
    assert_eq!((now.state, now.meta.created_at), (NodeState::Ready, made));
    let unknown = world.try_apply([Command::SetNodeState { node: node(9), state: NodeState::Down }]);
    assert!(matches!(unknown, Err(ApplyError::NotFound { kind: "node", .. })));
}

#[test]
fn removing_object_fails_if_a_service_started_using_it() {
    let mut world = TestCluster::new(1);
    let mut app = stack([]);
    app.secrets = vec![secret("shop_key", "x")];
    world.up(app.clone()).unwrap();
    let network = world.state.network_named(NET).unwrap();
    let key = world.state.secret_named("shop_key").unwrap();
    let removals = [
        Command::RemoveNetwork { network: network.id, expected_version: network.meta.version },
        Command::RemoveSecret { secret: key.id, expected_version: key.meta.version },
    ];
    let mut web = service("web");
    web.container.secrets = vec![secret_file("shop_key")];
    app.services = vec![web];
    world.up(app).unwrap();
    for removal in removals.clone() {
        assert!(matches!(world.try_apply([removal]), Err(ApplyError::Stale { .. })));
    }

    world.apply([Command::RemoveStack { stack: STACK.into(), services: Vec::new() }]);
    let service = world.service("web").clone();
    world.apply([Command::RemoveService { service: service.id, expected_version: service.meta.version }]);
    world.apply(removals);
    assert!(world.state.network_named(NET).is_none());
    assert!(world.state.secrets.is_empty());
}

#[test]
fn apply_is_deterministic() {
    let mut world = TestCluster::new(2);
    let mut entries = Vec::new();
    let start = world.state.clone();
    let up = world.apply_command(stack([service("web"), service("db")]), |_| ());
    entries.push(Entry::new(world.now, vec![up.clone()]));
    world.apply([up]);

    let plan = crate::rules::plan::plan(&world.state, world.now, &mut world.ids).plan;
    entries.push(Entry::new(world.now, plan.commands));
    let replay = || {
        let mut state: State = start.clone();
        let events: Vec<_> = entries.iter().map(|entry| apply(&mut state, entry).unwrap()).collect();
        (state, events)
    };
    assert_eq!(replay(), replay());
    assert_eq!(replay().0.version, start.version + 2);
}

#[test]
fn duplicate_wireguard_key_is_rejected() {
    let mut world = TestCluster::new(2);
    for id in 1..=2 {
        world.state.nodes.modify(node(id), |it| it.key = vec![1]);
    }

    let register = |id, key| {
        let key = MeshKey::new([key; 32]);
        let address = [192, 0, 2, 1].into();
        let mesh = Some(WireGuardEndpoint {
            key,
            address,
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        });
        let description = NodeDescription { hostname: format!("host{id}"), mesh, ..description() };
        Command::RegisterNode { node: node(id), description }
    };

    world.apply([register(1, 7)]);
    let refused = world.try_apply([register(2, 7)]).unwrap_err().to_string();
    assert!(refused.starts_with("node host2 has the same WireGuard key as node host1,"), "{refused}");
    world.apply([register(1, 8), register(2, 7)]);
}
