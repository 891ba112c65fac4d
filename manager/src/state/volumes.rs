//! The table of cluster volumes, indexed by name, node and user.

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use model::{ClusterVolume, Node, NodeId, SlotVolume, VolumeUser};

const FIRST_NODE: NodeId = NodeId::from_random(0);

/// The copies of local volumes that service slots are bound to. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Volumes {
    records: OrdMap<(String, NodeId), ClusterVolume>,
    by_node: OrdSet<(NodeId, String)>,
    by_user: OrdSet<(VolumeUser, String, NodeId)>,
    /// The copies that an operator has given up, until their slots and their nodes have moved on.
    abandoned: OrdMap<(String, NodeId), ClusterVolume>,
}

impl Volumes {
    /// Returns all copies, ordered by name.
    pub fn values(&self) -> impl Iterator<Item = &ClusterVolume> {
        self.records.values()
    }

    /// Returns the copy of the volume `name` on `node`.
    pub fn get(&self, name: &str, node: NodeId) -> Option<&ClusterVolume> {
        self.records.get(&(name.to_owned(), node))
    }

    /// Returns the copies of the volume `name` on all nodes.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ClusterVolume> {
        let from_name = self.records.range((name.to_owned(), FIRST_NODE)..).map(|(_, volume)| volume);
        from_name.take_while(move |volume| volume.name == name)
    }

    /// Returns the volumes on `node`, ordered by name.
    pub fn on(&self, node: NodeId) -> impl Iterator<Item = &ClusterVolume> {
        let keys = self.by_node.range((node, String::new())..).take_while(move |(other, _)| *other == node);
        keys.filter_map(|(node, name)| self.get(name, *node))
    }

    /// Returns the copies that the service with this name uses, once for each slot.
    pub fn of_service<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a ClusterVolume> {
        let first = VolumeUser { service: service.to_owned(), slot: 0 };
        self.bindings_from(first).take_while(move |(user, _)| user.service == service).map(|(_, volume)| volume)
    }

    /// Returns the copy that a slot is bound to, or `None` if the slot has not used the volume yet.
    pub fn bound(&self, wanted: &SlotVolume<'_>) -> Option<&ClusterVolume> {
        let user = wanted.user();
        let own = self.bindings_from(user.clone()).take_while(|(other, _)| **other == user);
        own.map(|(_, volume)| volume).find(|volume| wanted.matches(volume))
    }

    /// Returns all copies that an operator has given up.
    pub fn all_abandoned(&self) -> impl Iterator<Item = &ClusterVolume> {
        self.abandoned.values()
    }

    /// Returns the copy of the volume `name` on `node`, if an operator has given it up.
    pub fn abandoned(&self, name: &str, node: NodeId) -> Option<&ClusterVolume> {
        self.abandoned.get(&(name.to_owned(), node))
    }

    /// Returns whether `node` has a copy of the volume `name` that is neither bound nor given up.
    pub fn is_spare(&self, name: &str, node: &Node) -> bool {
        node.description.volumes.contains(name) && self.get(name, node.id).or(self.abandoned(name, node.id)).is_none()
    }

    /// Returns whether `node` has a spare copy that took the place of `volume`. The records miss such a change only if
    /// they were restored from an older backup.
    pub fn has_newer_copy(&self, node: &Node, volume: &ClusterVolume) -> bool {
        let (Some(old), Some(&new)) = (volume.id, node.description.volume_ids.get(&volume.name)) else { return false };
        new.supersedes(old)
            && self.is_spare(&volume.name, node)
            && self.named(&volume.name).all(|copy| copy.id != Some(new))
    }

    /// Returns the name and node of each copy that differs in `next`.
    pub fn changes(&self, next: &Self) -> Vec<(String, NodeId)> {
        let changed = self.records.diff(&next.records).chain(self.abandoned.diff(&next.abandoned));
        changed
            .map(|(DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. })| {
                key.clone()
            })
            .collect()
    }

    pub(crate) fn insert_abandoned(&mut self, volume: ClusterVolume) {
        self.abandoned.insert((volume.name.clone(), volume.node), volume);
    }

    pub(crate) fn remove_abandoned(&mut self, volume: &ClusterVolume) {
        self.abandoned.remove(&(volume.name.clone(), volume.node));
    }

    fn bindings_from(&self, user: VolumeUser) -> impl Iterator<Item = (&VolumeUser, &ClusterVolume)> {
        let keys = self.by_user.range((user, String::new(), FIRST_NODE)..);
        keys.filter_map(|(user, name, node)| Some((user, self.get(name, *node)?)))
    }

    /// Binds a slot to the copy on `node`, which is recorded if it is new.
    pub(crate) fn bind(&mut self, wanted: &SlotVolume<'_>, node: &Node) -> &ClusterVolume {
        let hostname = node.description.hostname.clone();
        let name = wanted.name_on(node);
        let node = node.id;
        self.by_node.insert((node, name.clone()));
        self.by_user.insert((wanted.user(), name.clone(), node));
        let entry = self.records.entry((name.clone(), node));
        let volume = entry.or_insert(ClusterVolume::new(name, node, hostname));
        volume.users.insert(wanted.user());
        volume
    }

    pub(crate) fn insert(&mut self, volume: ClusterVolume) {
        let name = volume.name.clone();
        let node = volume.node;
        self.remove(&name, node);
        self.by_node.insert((node, name.clone()));
        self.by_user.extend(volume.users.iter().map(|user| (user.clone(), name.clone(), node)));
        self.records.insert((name, node), volume);
    }

    pub(crate) fn remove(&mut self, name: &str, node: NodeId) {
        let Some(volume) = self.records.remove(&(name.to_owned(), node)) else { return };
        self.by_node.remove(&(node, volume.name));
        for user in volume.users {
            self.by_user.remove(&(user, name.to_owned(), node));
        }
    }
}
