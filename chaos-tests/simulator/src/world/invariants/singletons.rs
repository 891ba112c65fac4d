//! A singleton never runs twice across the cluster, and its fencing token never decreases.

use std::collections::BTreeMap;

use model::{ContainerId, ServiceId};

use super::{Invariant, Observation};
use crate::world::World;

/// For each service, the highest fencing token that a container has run with, and the node index and ID of the running
/// container.
#[derive(Debug, Default)]
pub struct Singletons(BTreeMap<Owner, (u64, Option<(usize, ContainerId)>)>);

/// A service, with the slot if each has a lease for its own volumes.
type Owner = (ServiceId, Option<u32>);

impl Invariant for Singletons {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let (Observation::Started { node, container } | Observation::Exited { node, container, .. }) = *observation
        else {
            return Ok(());
        };
        let Some(record) = world.nodes[node].containers.get(&container) else { return Ok(()) };
        let Some(fence) = record.fencing_token else { return Ok(()) };
        let is_per_slot =
            world.state().services.get(&record.service).is_some_and(|it| !it.spec.volume_policies.is_empty());
        let (newest, runs) = self.0.entry((record.service, is_per_slot.then_some(record.slot))).or_default();

        if matches!(observation, Observation::Exited { .. }) {
            runs.take_if(|known| *known == (node, container));
            return Ok(());
        }

        if runs.replace((node, container)).is_some_and(|other| other != (node, container)) {
            return Err(format!("singleton {} is running twice", record.name));
        }
        if fence < *newest {
            return Err(format!("{} started with fencing token {fence} after token {newest} was used", record.name));
        }

        *newest = fence;
        Ok(())
    }
}
