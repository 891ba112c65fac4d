//! Determines which slots of a service should have a task.

use std::collections::BTreeSet;

use model::{Availability, Node, NodeState, Service, SlotHistory, SlotKey};

use crate::state::State;

/// The slots of a service that should have a task.
pub enum DesiredSlots<'a> {
    /// A fixed number of slots, numbered from 1 except for the numbers that the history skips.
    Numbered(u32, &'a SlotHistory),
    /// One slot per eligible node, for a global service.
    PerNode {
        /// Nodes that should have a task.
        active: BTreeSet<SlotKey>,
        /// Paused or down nodes, which keep an existing task but get no new one.
        keep_only: BTreeSet<SlotKey>,
    },
}

impl<'a> DesiredSlots<'a> {
    /// Computes the desired slots of `service`.
    pub fn new(state: &State, service: &'a Service) -> Self {
        Self::on_nodes(service, state.nodes.values())
    }

    /// Like [`new`](Self::new), but considers only `nodes` for a global service.
    pub fn on_nodes<'n>(service: &'a Service, nodes: impl Iterator<Item = &'n Node>) -> Self {
        if service.removing {
            return Self::PerNode { active: BTreeSet::new(), keep_only: BTreeSet::new() };
        }
        if let Some(slots) = service.spec.mode.slots() {
            return Self::Numbered(slots, &service.slots);
        }
        let (mut active, mut keep_only) = (BTreeSet::new(), BTreeSet::new());
        for node in nodes.filter(|node| is_eligible(service, node)) {
            match (service.spec.placement.availability(node), node.state) {
                (Availability::Drain, _) => false,
                (Availability::Active, NodeState::Ready) => active.insert(SlotKey::Node(node.id)),
                (Availability::Active | Availability::Pause, _) => keep_only.insert(SlotKey::Node(node.id)),
            };
        }
        Self::PerNode { active, keep_only }
    }

    /// Returns the slots that should have a task.
    pub fn iter(&self) -> Box<dyn Iterator<Item = SlotKey> + '_> {
        match self {
            Self::Numbered(count, history) => Box::new(history.numbers(*count).map(SlotKey::Slot)),
            Self::PerNode { active, .. } => Box::new(active.iter().copied()),
        }
    }

    /// Returns whether the slot should have a task.
    pub fn contains(&self, key: SlotKey) -> bool {
        match self {
            Self::Numbered(count, history) => matches!(key, SlotKey::Slot(slot) if history.contains(*count, slot)),
            Self::PerNode { active, .. } => active.contains(&key),
        }
    }

    /// Returns whether the slot may keep an existing task.
    pub fn keeps(&self, key: SlotKey) -> bool {
        self.contains(key) || matches!(self, Self::PerNode { keep_only, .. } if keep_only.contains(&key))
    }
}

fn is_eligible(service: &Service, node: &Node) -> bool {
    let placement = &service.spec.placement;
    placement.node.is_none_or(|pinned| pinned == node.id) && placement.unmet(node).is_none()
}
