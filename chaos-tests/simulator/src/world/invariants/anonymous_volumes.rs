//! A replica whose image has a `VOLUME` always starts on the node that has its data, and alone.

use std::collections::BTreeMap;

use model::ServiceId;

use super::{Invariant, Observation};
use crate::stacks::IMAGE_VOLUME_LABEL;
use crate::world::World;

#[derive(Debug, Default)]
pub struct AnonymousVolumes {
    /// The node of each service name and slot, and the ID under which that node keeps the volume.
    homes: BTreeMap<(String, u32), (usize, ServiceId)>,
}

impl Invariant for AnonymousVolumes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, container } = *observation else { return Ok(()) };
        let record = world.nodes[node].containers.get(&container);
        let Some(record) = record.filter(|it| it.spec.labels.contains_key(IMAGE_VOLUME_LABEL)) else { return Ok(()) };
        let Some(service) = world.state().services.get(&record.service) else { return Ok(()) };

        let place = (node, record.service);
        if *self.homes.entry((service.spec.name.clone(), record.slot)).or_insert(place) != place {
            return Err(format!("{} started on an empty anonymous volume", record.name));
        }

        let mut others = world.nodes[node].running().filter(|(id, _)| *id != container);
        match others.find(|(_, other)| (other.service, other.slot) == (record.service, record.slot)) {
            Some((_, other)) => Err(format!("{} writes to the anonymous volume of {}", record.name, other.name)),
            None => Ok(()),
        }
    }
}
