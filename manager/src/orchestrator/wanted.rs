//! Determines which slots of a service should have a task.

use std::collections::BTreeSet;

use model::{Availability, Node, NodeState, Place, Service};

use crate::state::State;

/// The slots of a service that should have a task.
pub enum Wanted {
    /// This many numbered slots, starting at 1.
    Slots(u32),
    /// One slot per eligible node, for a global service.
    Nodes {
        /// Nodes that should have a task.
        wanted: BTreeSet<Place>,
        /// Paused or down nodes, which keep an existing task but get no new one.
        kept: BTreeSet<Place>,
    },
}

impl Wanted {
    /// Computes the desired slots of `service`.
    pub fn of(state: &State, service: &Service) -> Self {
        if service.removing {
            return Self::Slots(0);
        }
        if let Some(slots) = service.spec.mode.slots() {
            return Self::Slots(slots);
        }
        let (mut wanted, mut kept) = (BTreeSet::new(), BTreeSet::new());
        for node in state.nodes.values().filter(|node| fits(service, node)) {
            match (service.spec.placement.availability(node), node.state) {
                (Availability::Drain, _) => false,
                (Availability::Active, NodeState::Ready) => wanted.insert(Place::Node(node.id)),
                (Availability::Active | Availability::Pause, _) => kept.insert(Place::Node(node.id)),
            };
        }
        Self::Nodes { wanted, kept }
    }

    /// Returns the slots that should have a task.
    pub fn places(&self) -> Box<dyn Iterator<Item = Place> + '_> {
        match self {
            Self::Slots(count) => Box::new((1..=*count).map(Place::Slot)),
            Self::Nodes { wanted, .. } => Box::new(wanted.iter().copied()),
        }
    }

    /// Returns whether the slot should have a task.
    pub fn has(&self, place: Place) -> bool {
        match self {
            Self::Slots(count) => matches!(place, Place::Slot(slot) if (1..=*count).contains(&slot)),
            Self::Nodes { wanted, .. } => wanted.contains(&place),
        }
    }

    /// Returns whether the slot may keep an existing task.
    pub fn keeps(&self, place: Place) -> bool {
        self.has(place) || matches!(self, Self::Nodes { kept, .. } if kept.contains(&place))
    }
}

fn fits(service: &Service, node: &Node) -> bool {
    let placement = &service.spec.placement;
    placement.node.is_none_or(|pinned| pinned == node.id) && placement.unmet(node).is_none()
}
