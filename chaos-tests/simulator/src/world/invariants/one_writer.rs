//! No process writes to a volume while its predecessor does. A predecessor is another container of the same slot, or
//! one that was no longer assigned to the node when the new container was created. A standby counts as the same
//! volume, so no process writes to one generation while another node writes to a different one.

use std::collections::BTreeSet;

use model::ContainerId;

use super::{Invariant, Observation};
use crate::stacks::named_volumes;
use crate::world::World;

/// Pairs of a container, and a container that was running without an assignment at its creation.
#[derive(Debug, Default)]
pub struct OneWriter(BTreeSet<(ContainerId, ContainerId)>);

impl Invariant for OneWriter {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        if let Observation::Created { node, container } = *observation
            && let Some(assigned) = &world.nodes[node].saved_assignments
        {
            let unassigned = world.nodes[node].running().filter(|(_, other)| !assigned.tasks.contains_key(&other.task));
            self.0.extend(unassigned.map(|(other, _)| (container, other)));
        }

        let Observation::Started { node, container } = *observation else { return Ok(()) };
        let Some(new) = world.nodes[node].containers.get(&container) else { return Ok(()) };
        for volume in named_volumes(&new.spec, new.slot) {
            for (id, old) in
                world.nodes[node].running().filter(|(id, old)| *id != container && !old.shares_group_with(new))
            {
                let precedes = old.service == new.service && old.slot == new.slot || self.0.contains(&(container, id));
                if precedes && named_volumes(&old.spec, old.slot).any(|name| name == volume) {
                    return Err(format!("volume {volume} has two writers: {} and {}", old.name, new.name));
                }
            }

            let own = world.nodes[node].volume_ids.get(&volume).filter(|_| !world.state().standbys.is_empty());
            let Some(own) = own else { continue };
            for (index, other) in world.nodes.iter().enumerate() {
                let is_related =
                    other.volume_ids.get(&volume).is_some_and(|id| id.supersedes(*own) || own.supersedes(*id));
                if is_related && other.has_writer(&volume) {
                    return Err(format!("volume {volume} has two writers: on nodes {index} and {node}"));
                }
            }
        }
        Ok(())
    }
}
