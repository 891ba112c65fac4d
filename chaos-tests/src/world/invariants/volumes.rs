//! A task with a named volume is placed on a node that has the volume, according to the state that the leader saw.

use manager::state::State;
use model::{Node, Task};

use super::{Invariant, Observation};
use crate::stacks::named_volumes;
use crate::world::World;

#[derive(Debug)]
pub struct Volumes;

impl Invariant for Volumes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, .. } = observation else { return Ok(()) };
        match observation.assigned_tasks(world).into_iter().find(|(task, node)| lacks_volume(base_state, node, task)) {
            Some((task, _)) => Err(format!("{} was placed on a node that does not have its volume", task.name)),
            None => Ok(()),
        }
    }
}

/// Returns whether one of the task's volumes exists on other nodes but not on `node`. A volume is ignored if fewer
/// nodes have it than the service has slots, because each task then gets a separate volume.
pub fn lacks_volume(state: &State, node: &Node, task: &Task) -> bool {
    let Some(slots) = state.services.get(&task.service).and_then(|service| service.spec.mode.slots()) else {
        return false;
    };
    named_volumes(&task.spec.container).any(|name| {
        let has_it = |node: &&Node| node.description.volumes.contains(name);
        let holders = state.nodes.values().filter(has_it).count();
        holders > 0 && holders >= slots as usize && !has_it(&node)
    })
}
