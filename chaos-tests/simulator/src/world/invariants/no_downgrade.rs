//! No earlier revision starts automatically on a volume that a later one has changed. A user can request that with a
//! deployment, a rollback or `failure_action: rollback`. The image identifies a revision.

use std::collections::BTreeMap;

use manager::state::Event;
use model::{ContainerId, FailureAction, Service, ServiceId};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::stacks::{IDLE_LABEL, named_volumes};
use crate::world::World;

/// A volume as one slot of a service has it on one node.
type Storage = (ServiceId, u32, usize, String);

#[derive(Debug, Default)]
pub struct NoDowngrade {
    /// The version of the state in which a user last asked for each image of a service.
    requested_at: BTreeMap<(ServiceId, String), u64>,
    /// That version for the image of each container, as of its creation.
    created_for: BTreeMap<ContainerId, u64>,
    /// That version for the last container that has written, and its image.
    writers: BTreeMap<Storage, (u64, String)>,
    /// Restored managers do not know what has started since their backup.
    is_restored: bool,
}

impl Invariant for NoDowngrade {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Restored => self.is_restored = true,
            Observation::Entry { before, author, touched, .. } => {
                for event in touched {
                    let Event::Service(id) = event else { continue };
                    let is_requested = author == Author::User || before.services.get(id).is_some_and(rolls_back);
                    let service = world.state().services.get(id).filter(|_| is_requested);
                    for image in service.into_iter().flat_map(|it| it.spec.images()) {
                        self.requested_at.insert((*id, image.into()), world.state().version);
                    }
                }
            }
            Observation::Created { node, container } => {
                let record = world.nodes[node].containers.get(&container);
                let version = record.and_then(|it| self.requested_at.get(&(it.service, it.spec.image.clone())));
                self.created_for.extend(version.map(|version| (container, *version)));
            }
            Observation::Started { node, container } if !self.is_restored => self.on_start(world, node, container)?,
            _ => {}
        }
        Ok(())
    }
}

impl NoDowngrade {
    fn on_start(&mut self, world: &World, node: usize, container: ContainerId) -> Result<(), String> {
        let record = world.nodes[node].containers.get(&container);
        let Some(record) = record.filter(|it| it.is_swarm && !it.is_job) else { return Ok(()) };
        let image = &record.spec.image;
        let main = record.group.as_ref().map_or(container, |group| group.main(container));
        let requested_at = self.requested_at.get(&(record.service, image.clone()));
        let Some((requested_at, created_for)) = requested_at.zip(self.created_for.get(&main)) else { return Ok(()) };

        for volume in named_volumes(&record.spec, record.slot) {
            let storage = (record.service, record.slot, node, volume);
            if let Some((_, later)) = self.writers.get(&storage).filter(|(at, it)| at > requested_at && it != image) {
                return Err(format!("{} starts {image} on data of {later}", record.name));
            }
            if !record.spec.labels.contains_key(IDLE_LABEL) {
                self.writers.insert(storage, (*created_for, image.clone()));
            }
        }
        Ok(())
    }
}

fn rolls_back(service: &Service) -> bool {
    service.spec.update_config().is_some_and(|update| update.failure_action == FailureAction::Rollback)
}
