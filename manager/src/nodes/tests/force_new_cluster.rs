//! Tests of forcing a new cluster without the other managers.

use std::time::Duration;

use model::{
    Cluster, ClusterId, ClusterSpec, Meta, Node, NodeDescription, NodeId, NodeRole, NodeState, RaftMember, RootCa,
    SecretData, Timestamp,
};

use crate::rules::apply::apply;
use crate::state::{ApplyError, Command, Entry, ForceNewCluster, State, invariants};

const OWN: NodeId = NodeId::from_random(1);

fn member(raft: u64) -> RaftMember {
    RaftMember { raft, address: format!("10.0.0.{raft}:2377") }
}

fn state() -> State {
    let none = || SecretData::new(Vec::new());
    let identity = RootCa {
        ca: "ca".into(),
        ca_key: none(),
        signer: String::new(),
        worker_secret: none(),
        manager_secret: none(),
        unlock_key: none(),
        next: None,
    };

    let mut cluster = Cluster::new(ClusterId::from_random(9), Meta::default(), Vec::new());
    cluster.identity = Some(identity);
    let mut state = State { cluster: Some(cluster.into()), ..State::default() };
    for (number, role) in [(1, NodeRole::Manager), (2, NodeRole::Manager), (3, NodeRole::Worker), (4, NodeRole::Worker)]
    {
        let id = NodeId::from_random(number);
        let mut node = Node::new(id, Meta::default(), NodeDescription::default(), NodeState::Ready);
        (node.key, node.spec.role) = (vec![number as u8], role);
        // Node 3 was demoted but is still a Raft member.
        node.manager = (number < 4).then(|| member(number as u64));
        state.nodes.insert(id, node);
    }
    state
}

fn force_new_cluster(state: &mut State, node: NodeId) -> Result<(), ApplyError> {
    let command = ForceNewCluster { node, key: vec![7], manager: member(77), address: "10.0.0.77".into() };
    let entry = Entry::new(Timestamp(5), vec![Command::ForceNewCluster(Box::new(command))]);
    apply(state, &entry).map(|_| ())
}

#[test]
fn other_managers_are_removed_and_blocked_but_workers_stay() {
    let mut state = state();
    state.cluster_mut().level = api::feature_level::LEVEL;
    force_new_cluster(&mut state, OWN).unwrap();
    assert_eq!(state.nodes.keys().copied().collect::<Vec<_>>(), [OWN, NodeId::from_random(4)]);

    let own = &state.nodes[&OWN];
    assert_eq!((own.manager.clone(), own.key.clone(), own.address.as_str()), (Some(member(77)), vec![7], "10.0.0.77"));
    let removed: Vec<NodeId> = state.cluster.as_ref().unwrap().removed.keys().copied().collect();
    assert_eq!(removed, [NodeId::from_random(2), NodeId::from_random(3)]);

    invariants::check(&state).unwrap();
    // The block never expires. Managers issue their own certificates, so the removed ones could re-form the old cluster
    // and revert the log.
    let mut later = state.clone();
    let remove = Command::RemoveNode { node: NodeId::from_random(4), force: true, volumes: Default::default() };
    apply(&mut later, &Entry::new(Timestamp(i64::MAX - 1), vec![remove])).unwrap();
    assert_eq!(later.cluster.unwrap().removed.len(), 3);

    // Forcing a new cluster again loses nothing more. A removed manager can later become the seed manager.
    force_new_cluster(&mut state, OWN).unwrap();
    force_new_cluster(&mut state, NodeId::from_random(2)).unwrap();
    let cluster = state.cluster.as_ref().unwrap();
    assert!(cluster.removed.contains_key(&OWN));
    assert!(!cluster.removed.contains_key(&NodeId::from_random(2)));
    assert_eq!(state.nodes[&NodeId::from_random(2)].spec.role, NodeRole::Manager);
}

/// If the block expired earlier, nodes that do not know about the removal would accept the removed node as a manager
/// again.
#[test]
fn removed_node_is_blocked_until_its_certificates_expire() {
    let mut state = state();
    let hour = Duration::from_secs(3600);
    let day = Duration::from_secs(86_400);
    let spec = |certificate_expiry| ClusterSpec { certificate_expiry, ..ClusterSpec::default() };
    let remove =
        |number| Command::RemoveNode { node: NodeId::from_random(number), force: true, volumes: Default::default() };
    let cluster = state.cluster_mut();
    (cluster.level, cluster.spec) = (api::feature_level::LEVEL, spec(90 * day));

    for number in [2, 3] {
        state
            .nodes
            .modify(NodeId::from_random(number), |node| (node.manager, node.spec.role) = (None, NodeRole::Worker));
    }

    let mut at = |time, command| {
        apply(&mut state, &Entry::new(Timestamp(1).plus(time), vec![command])).unwrap();
        state.cluster.as_ref().unwrap().removed.contains_key(&NodeId::from_random(3))
    };
    at(hour, Command::UpdateCluster { spec: spec(hour) });
    at(2 * hour, remove(3));

    // Allow for a clock that is one day ahead.
    assert!(at(91 * day, remove(4)), "the node was unblocked while its certificate is valid");
    assert!(!at(93 * day, remove(2)), "the node is still blocked after its certificate expired");
}

#[test]
fn new_manager_gets_the_labels_of_the_one_whose_address_it_has() {
    for (address, expected) in [("10.0.0.77", 1), ("10.0.0.2", 0)] {
        let mut state = state();
        state.nodes.modify(NodeId::from_random(2), |node| {
            node.address = address.into();
            node.spec.labels.insert("disk".into(), "ssd".into());
        });

        let seed = NodeId::from_random(77);
        force_new_cluster(&mut state, seed).unwrap();
        assert_eq!(state.nodes[&seed].spec.labels.len(), expected);
    }
}

#[test]
fn force_new_cluster_requires_a_swarm() {
    let mut lone = state();
    lone.cluster_mut().identity = None;
    assert_eq!(force_new_cluster(&mut lone, OWN), Err(ApplyError::NotInSwarm));
    assert_eq!(force_new_cluster(&mut State::default(), OWN), Err(ApplyError::NotInSwarm));
}
