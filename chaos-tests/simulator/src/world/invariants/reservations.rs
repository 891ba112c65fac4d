//! The containers on a node never reserve more CPU, memory or generic resources than the node has.

use std::collections::BTreeMap;

use manager::state::State;
use model::{Node, NodeDescription, Reservations as Reserved, Task};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct Reservations;

impl Invariant for Reservations {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, .. } = *observation else { return Ok(()) };
        let reserved = world.scheduled_containers(node).map(|record| &record.spec.resources.reservations);
        match exceeded(&world.node_description(node), reserved) {
            Some(what) => Err(format!("node {node} has more {what} reserved than it provides")),
            None => Ok(()),
        }
    }
}

/// Returns the resource that `node` lacks in order to also run `task`, if any.
pub fn missing_resource(state: &State, node: &Node, task: &Task) -> Option<String> {
    let others = state.tasks_on(node.id).map(AsRef::as_ref).filter(|other| !other.status.state.is_terminal());
    let tasks = others.chain([task]);
    exceeded(&node.description, tasks.map(|task| &task.spec.container.resources.reservations))
}

/// Returns the first resource for which the reservations exceed the node's capacity.
fn exceeded<'a>(node: &NodeDescription, reserved: impl Iterator<Item = &'a Reserved>) -> Option<String> {
    let mut nano_cpus = 0;
    let mut memory = 0;
    let mut generic = BTreeMap::new();
    for reservations in reserved {
        nano_cpus += reservations.nano_cpus;
        memory += reservations.memory;
        for (kind, count) in &reservations.generic {
            *generic.entry(kind).or_insert(0) += count;
        }
    }

    if nano_cpus > node.nano_cpus {
        return Some("CPU".into());
    }
    if memory > node.memory {
        return Some("memory".into());
    }

    let mut kinds = generic.into_iter();
    kinds.find(|(kind, count)| node.generic.get(*kind).is_none_or(|has| has < count)).map(|(kind, _)| kind.clone())
}
