//! Simulates the data in the nodes' volumes. An ID stands for the contents of one copy.

use agent::worker::VolumeWriter;
use model::{ContainerId, VolumeId};

use super::World;
use super::node::ContainerRecord;
use crate::mutant::Mutant;
use crate::stacks::named_volumes;

/// Describes the volumes that a container writes to, as the agent observes them.
pub(super) fn writer(record: &ContainerRecord, may_run: bool) -> Option<VolumeWriter> {
    let mut mounts = Vec::from_iter(record.group_specs().flat_map(|spec| spec.mounts.clone()));
    for mount in &mut mounts {
        if let model::MountSource::Volume { name: Some(name), .. } = &mut mount.source {
            *name = name.replace("{{.Task.Slot}}", &record.slot.to_string());
        }
    }
    VolumeWriter::new(record.service, record.slot, &mounts, may_run)
}

impl World {
    /// Mounts a container's volumes, and creates those that are missing. Returns `false` if the node lacks data that
    /// the task claims.
    pub(super) fn mount_volumes(&mut self, node: usize, id: ContainerId) -> bool {
        let agent = &mut self.nodes[node];
        let Some(record) = agent.containers.get(&id).filter(|record| !record.spec.mounts.is_empty()) else {
            return true;
        };
        if named_volumes(&record.spec, record.slot).any(|name| agent.is_reserved(&name)) {
            return false;
        }

        let task = agent.saved_assignments.as_ref().and_then(|assigned| assigned.tasks.get(&record.task));
        let mut claims = task.into_iter().flat_map(|task| &task.volumes);
        let is_lost = claims.any(|(name, id)| id.is_some() && agent.volume_ids.get(name) != id.as_ref());
        for name in named_volumes(&record.spec, record.slot) {
            agent.volumes.insert(name.clone());
            agent.volume_ids.extend(agent.move_files.released.remove_entry(&name));
            agent.move_files.handovers.remove(&name);
            agent.volume_ids.entry(name).or_insert_with(|| VolumeId::from_random(self.random.next_u128()));
        }

        self.schedule_description(node);
        !is_lost || self.mutant == Some(Mutant::IgnoresVolumeIds)
    }

    /// Lets a container's process write to each of its volumes.
    pub(super) fn write_volumes(&mut self, node: usize, id: ContainerId) {
        let agent = &mut self.nodes[node];
        let Some(record) = agent.containers.get(&id) else { return };
        for name in named_volumes(&record.spec, record.slot) {
            self.last_writers.insert(name.clone(), record.spec.image.clone());
            *agent.volume_writes.entry(name).or_default() += 1;
        }
    }

    /// Deletes the files of a volume whose ID the managers have recorded and sent to the node.
    pub(super) fn wipe_volume(&mut self, node: usize) {
        let agent = &mut self.nodes[node];
        let state = &self.manager.state;
        let Some(volume) = state.volumes.on(agent.id).find(|volume| volume.id.is_some()) else { return };
        let tasks = agent.saved_assignments.iter().flat_map(|assigned| assigned.tasks.values());
        let claims: Vec<_> = tasks.filter_map(|task| task.volumes.get(&volume.name)).collect();
        if !claims.is_empty() && claims.iter().all(|id| **id == volume.id) {
            self.trace.record(self.queue.now(), format!("volume {} on node {node} is wiped", volume.name));
            agent.move_files.handovers.remove(&volume.name);
            agent.volume_ids.insert(volume.name.clone(), VolumeId::from_random(self.random.next_u128()));
            self.schedule_description(node);
        }
    }
}
