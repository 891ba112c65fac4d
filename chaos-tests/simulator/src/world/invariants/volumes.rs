//! A task never starts on a different copy of a volume, or on an empty one, than its slot last wrote.
//!
//! Users may delete a volume that no service mounts. A service that mounts it again then gets a new one.

use std::collections::BTreeMap;

use manager::state::State;
use model::{MovePhase, Node, ServiceId, SlotVolume, Task, VolumeId};

use super::{Invariant, Observation};
use crate::stacks::named_volumes;
use crate::world::World;

#[derive(Debug, Default)]
pub struct Volumes {
    /// The data that each slot last started on. The key also says whether the service was a job at the time.
    written: BTreeMap<(ServiceId, bool, u32, String), Data>,
}

#[derive(Debug, Clone, Copy)]
struct Data {
    /// The identity at the slot's last start.
    started: VolumeId,
    /// The identity after the moves since then.
    current: VolumeId,
}

impl Data {
    /// Returns whether the copy `id` has this data. After a failed move, that is also the copy that the slot last used.
    fn is_in(self, id: VolumeId, name: &str, state: &State) -> bool {
        let mut failed = state.moves.iter().filter(|it| it.phase == MovePhase::Failed);
        id == self.current || id == self.started && failed.any(|it| it.volumes.get(name) == Some(&Some(self.current)))
    }

    /// Returns whether no node has this data, and no service mounts the volume.
    fn is_discarded(self, name: &str, world: &World) -> bool {
        let copies = world.nodes.iter().flat_map(|node| [&node.volume_ids, &node.move_files.released]);
        let mut ids = copies.filter_map(|ids| ids.get(name));
        world.state().volumes.named(name).any(|volume| volume.released_id.is_some())
            && !ids.any(|id| *id == self.started || id.supersedes(self.started))
    }
}

impl Invariant for Volumes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        // A move gives the same data its next identity, and another one if it fails after `Returning`.
        for moving in
            world.state().moves.iter().filter(|it| matches!(it.phase, MovePhase::Activating | MovePhase::Failed))
        {
            for ((.., name), data) in &mut self.written {
                let next = data.current.next_generation(moving.id.bits());
                // An activation after `Returning` skips the generation of the source.
                let allowed = [next, next.next_generation(moving.id.bits())];
                if let Some(id) = moving.volumes.get(name).copied().flatten().filter(|id| allowed.contains(id)) {
                    data.current = id;
                }
            }
        }

        if let Observation::Entry { .. } = observation {
            self.written.retain(|(.., name), data| !data.is_discarded(name, world));
        }

        let Observation::Started { node, container } = observation else { return Ok(()) };
        let node = &world.nodes[*node];
        // The tasks of a global service have no slot number.
        let Some(record) = node.containers.get(container).filter(|record| record.slot > 0) else { return Ok(()) };
        // A partitioned node may still run a task whose service has been removed.
        if !world.state().tasks.contains_key(&record.task) {
            return Ok(());
        }
        for name in named_volumes(&record.spec, record.slot) {
            let data = node.volume_ids[&name];
            let key = (record.service, record.is_job, record.slot, name.clone());
            let before = self.written.insert(key, Data { started: data, current: data });
            if before.is_some_and(|before| !before.is_in(data, &name, world.state())) {
                return Err(format!("{} started without the data that it wrote to volume {name}", record.name));
            }
        }
        Ok(())
    }
}

/// Returns whether one of the task's volumes exists, and `node` does not have the copy that its slot is bound to.
pub fn lacks_volume(state: &State, node: &Node, task: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    SlotVolume::of_task(service, task).any(|wanted| match state.volumes.bound(&wanted) {
        Some(volume) => volume.node != node.id || volume.id.is_some() && !state.holds_volume(node, volume),
        None => {
            let name = wanted.name();
            let is_reported = state.nodes.values().any(|node| node.description.volumes.contains(&name));
            is_reported || state.volumes.named(&name).next().is_some()
        }
    })
}
