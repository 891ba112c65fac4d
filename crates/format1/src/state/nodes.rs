//! The cluster's nodes, with an index for the lookups that run once per message or per commit.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use crate::model::{MeshKey, Node, NodeId, NodeState};
use imbl::{OrdMap, OrdSet};

/// The nodes by ID. Dereferences to the map for reading. Every lookup returns nodes in the order of their IDs.
#[derive(Clone, Default, PartialEq)]
pub struct Nodes {
    by_id: OrdMap<NodeId, Node>,
    index: OrdSet<(Property, NodeId)>,
    pending: usize,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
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

    /// Returns the nodes that are down.
    pub fn down(&self) -> impl Iterator<Item = &Node> {
        self.with(Property::Down)
    }

    /// Returns the nodes with this WireGuard key.
    pub fn with_mesh_key(&self, key: MeshKey) -> impl Iterator<Item = &Node> {
        self.with(Property::MeshKey(key))
    }
}
