//! A move loses no write, and never leaves two copies with the same identity.

use std::collections::BTreeMap;

use model::{MovePhase, VolumeId};

use super::{Invariant, Observation};
use crate::stacks::{IDLE_LABEL, named_volumes};
use crate::world::World;

#[derive(Debug, Default)]
pub struct Moves {
    /// The number of writes to each volume so far, on any node.
    writes: BTreeMap<(String, VolumeId), u64>,
}

impl Moves {
    /// Requires `writes` of the copy `id`. A step that restored managers repeat does not excuse it from later ones.
    fn inherit(&mut self, name: String, id: VolumeId, writes: u64) {
        let known = self.writes.entry((name, id)).or_default();
        *known = writes.max(*known);
    }
}

impl Invariant for Moves {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Started { node, container } | Observation::Exited { node, container, .. } => {
                let node = &world.nodes[*node];
                let Some(record) = node.containers.get(container) else { return Ok(()) };
                let own = u64::from(!record.spec.labels.contains_key(IDLE_LABEL));

                for name in named_volumes(&record.spec, record.slot) {
                    let (Some(id), Some(writes)) = (node.volume_ids.get(&name), node.volume_writes.get(&name)) else {
                        continue;
                    };
                    if self.writes.insert((name.clone(), *id), *writes).is_some_and(|before| before + own != *writes) {
                        return Err(format!("a process has written to an outdated copy of volume {name}"));
                    }
                }
            }
            Observation::Entry { .. } => {
                // The `standbys` invariant covers promotions.
                let moves = || world.state().moves.iter().filter(|it| it.promotion.is_none());
                for moving in moves().filter(|it| it.phase == MovePhase::Activating) {
                    for ((name, old), writes) in self.writes.clone() {
                        let new = old.next_generation(moving.id.bits());
                        if moving.volumes.get(&name) == Some(&Some(new)) {
                            self.inherit(name, new, writes);
                        }
                    }
                }

                // The source's copy must still have every write, including any to the target's copy.
                for moving in moves().filter(|it| it.phase == MovePhase::Returning) {
                    for ((name, old), writes) in self.writes.clone() {
                        if moving.volumes.get(&name) == Some(&Some(old)) {
                            self.inherit(name, old.next_generation(moving.id.bits()), writes);
                        }
                    }
                }

                for moving in moves().filter(|it| it.phase == MovePhase::Cleaning) {
                    let has_identity = |(name, id): (&String, &Option<VolumeId>)| {
                        let left = world.node(moving.source).and_then(|node| node.volume_ids.get(name));
                        // Only a source that was lost, and so keeps its files, may still have an older generation.
                        let is_released = moving.kept_name(name).is_none();
                        id.zip(left).is_some_and(|(id, left)| {
                            id == *left || left.supersedes(id) || is_released && id.supersedes(*left)
                        })
                    };
                    if moving.volumes.iter().any(has_identity) {
                        return Err(format!("two copies of volume {} have the same identity", moving.names()));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
