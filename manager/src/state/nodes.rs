//! The cluster's nodes, with an index for the lookups that run once per message or per commit.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::{MeshKey, Node, NodeId, NodeState};

/// The nodes by ID. Dereferences to the map for reading. Every lookup returns nodes in the order of their IDs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Nodes {
    by_id: OrdMap<NodeId, Node>,
    index: OrdSet<(Property, NodeId)>,
    pending: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Property {
    RaftMember,
    Down,
    FailedDisk,
    Address(Arc<str>),
    Key(Arc<[u8]>),
    MeshKey(MeshKey),
    Endpoint(SocketAddr),
}

impl Property {
    fn endpoint(at: SocketAddr) -> Self {
        Self::Endpoint(SocketAddr::new(at.ip().to_canonical(), at.port()))
    }

    fn all(node: &Node) -> Vec<Self> {
        let mut all = vec![Self::Address(node.address.as_str().into()), Self::Key(node.key.as_slice().into())];
        all.extend(node.manager.is_some().then_some(Self::RaftMember));
        all.extend((node.state == NodeState::Down).then_some(Self::Down));
        all.extend(node.has_failed_disk().then_some(Self::FailedDisk));
        if let Some(mesh) = &node.description.mesh {
            all.extend([Self::MeshKey(mesh.key), Self::endpoint(mesh.endpoint())]);
            all.extend(mesh.images.map(Self::endpoint));
        }
        all
    }
}

impl Deref for Nodes {
    type Target = OrdMap<NodeId, Node>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Nodes {
    /// Adds or replaces a node.
    pub fn insert(&mut self, id: NodeId, node: Node) {
        let properties = Property::all(&node);
        self.pending += usize::from(node.state == NodeState::Unknown);
        let replaced = self.by_id.insert(id, node);
        self.reindex(id, replaced.as_ref(), properties);
    }

    /// Removes a node, if it exists.
    pub fn remove(&mut self, id: &NodeId) {
        let removed = self.by_id.remove(id);
        self.reindex(*id, removed.as_ref(), Vec::new());
    }

    /// Changes a node, if it exists.
    pub fn modify(&mut self, id: NodeId, change: impl FnOnce(&mut Node)) {
        if let Some(mut node) = self.by_id.get(&id).cloned() {
            change(&mut node);
            self.insert(id, node);
        }
    }

    fn reindex(&mut self, id: NodeId, old: Option<&Node>, new: Vec<Property>) {
        self.pending -= usize::from(old.is_some_and(|node| node.state == NodeState::Unknown));
        let old = old.map(Property::all).unwrap_or_default();
        for property in old.iter().filter(|it| !new.contains(it)) {
            self.index.remove(&(property.clone(), id));
        }
        for property in new.into_iter().filter(|it| !old.contains(it)) {
            self.index.insert((property, id));
        }
    }

    fn with(&self, property: Property) -> impl Iterator<Item = &Node> {
        let range = (property.clone(), NodeId::from_random(0))..=(property, NodeId::from_random(u128::MAX));
        self.index.range(range).filter_map(|(_, id)| self.by_id.get(id))
    }

    /// Returns the number of nodes that have joined but never opened a session.
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// Returns the nodes that have Raft details. A demoted manager has them until it has left the Raft group.
    pub fn raft_members(&self) -> impl Iterator<Item = &Node> {
        self.with(Property::RaftMember)
    }

    /// Returns the nodes that are down.
    pub fn down(&self) -> impl Iterator<Item = &Node> {
        self.with(Property::Down)
    }

    /// Returns the ready nodes whose disk has failed.
    pub fn with_failed_disk(&self) -> impl Iterator<Item = &Node> {
        self.with(Property::FailedDisk)
    }

    /// Returns the nodes with this advertise address.
    pub fn with_address(&self, address: &str) -> impl Iterator<Item = &Node> {
        self.with(Property::Address(address.into()))
    }

    /// Returns the nodes whose certificate has this public key.
    pub fn with_key(&self, key: &[u8]) -> impl Iterator<Item = &Node> {
        self.with(Property::Key(key.into()))
    }

    /// Returns the nodes with this WireGuard key.
    pub fn with_mesh_key(&self, key: MeshKey) -> impl Iterator<Item = &Node> {
        self.with(Property::MeshKey(key))
    }

    /// Returns the nodes with this mesh or image endpoint. An IPv4-mapped address equals its IPv4 address.
    pub fn with_endpoint(&self, endpoint: SocketAddr) -> impl Iterator<Item = &Node> {
        self.with(Property::endpoint(endpoint))
    }

    /// Returns the IDs whose text starts with `prefix`.
    pub fn ids_with_prefix(&self, prefix: &str) -> impl Iterator<Item = NodeId> {
        super::ids::ids_with_prefix(&self.by_id, prefix)
    }
}

#[cfg(test)]
mod tests {
    use model::{Meta, NodeDescription, RaftMember, WireGuardEndpoint};
    use proptest::prelude::*;

    use super::*;

    fn node(id: NodeId, [state, address, key, mesh]: [u8; 4]) -> Node {
        let mesh = (mesh > 0).then(|| WireGuardEndpoint {
            key: MeshKey::new([mesh; 32]),
            address: [10, 0, 0, address].into(),
            port: 1,
            images: Some(([10, 0, 0, key], 1).into()),
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        });

        let state = [NodeState::Unknown, NodeState::Ready, NodeState::Down][usize::from(state)];
        let node = Node::new(id, Meta::default(), NodeDescription { mesh, ..NodeDescription::default() }, state);
        let manager = (key == 0).then(|| RaftMember { raft: 1, address: String::new() });
        Node { address: address.to_string(), key: vec![key], manager, ..node }
    }

    fn assert_matches_scan(nodes: &Nodes, prefix: &str) {
        let scan = |wanted: &dyn Fn(&Node) -> bool| Vec::from_iter(nodes.values().filter(|it| wanted(it)));
        let key = MeshKey::new([1; 32]);
        let at = SocketAddr::from(([10, 0, 0, 1], 1));
        let has_endpoint = |mesh: WireGuardEndpoint| mesh.endpoint() == at || mesh.images == Some(at);
        assert_eq!(nodes.pending(), scan(&|it| it.state == NodeState::Unknown).len());
        assert!(nodes.down().eq(scan(&|it| it.state == NodeState::Down)));
        assert!(nodes.raft_members().eq(scan(&|it| it.manager.is_some())));
        assert!(nodes.with_address("1").eq(scan(&|it| it.address == "1")));
        assert!(nodes.with_key(&[1]).eq(scan(&|it| it.key == [1])));
        assert!(nodes.with_mesh_key(key).eq(scan(&|it| it.description.mesh.is_some_and(|mesh| mesh.key == key))));
        assert!(nodes.with_endpoint(at).eq(scan(&|it| it.description.mesh.is_some_and(has_endpoint))));
        assert!(
            nodes.ids_with_prefix(prefix).eq(nodes.keys().copied().filter(|id| id.to_string().starts_with(prefix)))
        );
    }

    proptest! {
        #[test]
        fn lookups_match_a_scan(
            steps in prop::collection::vec((0..40_u128, prop::option::of(prop::array::uniform4(0..3_u8))), 1..80)
        ) {
            let mut nodes = Nodes::default();
            for (number, fields) in steps {
                let id = NodeId::from_random(number * 10);
                match fields {
                    Some(fields) => nodes.insert(id, node(id, fields)),
                    None => nodes.remove(&id),
                }
                assert_matches_scan(&nodes, &id.to_string()[..24]);
            }
        }
    }
}
