//! The anonymous volumes of swarm replicas, which pass from task to task within a slot and have one writer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Assignments, ServiceId, Task};
use volume::VolumeOwner;

use super::entry::Entry;
use super::index::IndexKey;
use super::{ContainerManagerInner, State};
use crate::task::DesiredState;
use crate::worker::{self, VolumeWriter};

impl ContainerManagerInner {
    /// Gives the anonymous volumes of a container to its slot, if it was created before its task counted as a replica.
    pub(super) fn claim_replica_volumes(self: &Arc<Self>, desired: &Assignments) {
        let is_replica = |entry: &&Entry| {
            entry.record.task.and_then(|owner| desired.tasks.get(&owner.task)).is_some_and(|task| task.is_replica)
        };
        let mut state = self.state.lock();
        let mut unmarked = Vec::new();

        for Entry { record, .. } in state.entries.with_key(&IndexKey::Task).filter(is_replica) {
            let Some(task) = record.task else { continue };
            for volume in record.volumes.iter().filter(|volume| volume.anonymous) {
                let member = record.member_name().map(str::to_owned);
                let owner = VolumeOwner { member, ..task.volume_owner(&volume.target) };
                if let Some(claimed) = self.executor.volumes().claim(owner, &volume.name) {
                    self.db.save_volume(&claimed);
                }
            }
            unmarked.extend((!task.is_replica).then_some(record.id));
        }

        for id in unmarked {
            if let Some(entry) = state.entries.get_mut(&id)
                && let Some(task) = &mut entry.record.task
            {
                task.is_replica = true;
                self.db.save_container(&entry.record);

                let adoption = self.executor.clone().adopt_replica_volumes(entry.record.clone());
                self.spawn(async move {
                    if let Err(error) = adoption.await {
                        tracing::warn!(container = %id, %error, "failed to record the image's files in its volumes");
                    }
                });
            }
        }
    }

    /// Like [`worker::desired_state_of`], but a replica also waits for the writer of its slot's anonymous volumes.
    pub(super) fn first_desired_state(&self, task: &Task) -> DesiredState {
        let has_volumes = || self.executor.volumes().by_slot().contains_key(&(task.service, task.slot));
        match worker::desired_state_of(task, self.lease.is_held()) {
            DesiredState::Run if task.is_replica && has_volumes() => DesiredState::AwaitVolumes { writer: None },
            state => state,
        }
    }
}

impl State {
    /// Describes how a replica's main container and its members use anonymous volumes. Its image may not be on the node
    /// yet, so it waits for the writer of any volume that its slot has in `by_slot`.
    pub(super) fn anonymous_writer(
        &self,
        main: &Entry,
        by_slot: &BTreeMap<(ServiceId, u32), BTreeSet<String>>,
    ) -> Option<VolumeWriter> {
        let task = main.record.task.filter(|task| task.is_replica)?;
        let exclusive = by_slot.get(&(task.service, task.slot))?.clone();

        let mounted = self.members(main.record.id).chain([main]).flat_map(|entry| &entry.record.volumes);
        let volumes = mounted.filter(|volume| volume.anonymous).map(|volume| volume.name.clone()).collect();
        let may_run = main.machine.may_run();
        Some(VolumeWriter { service: task.service, slot: task.slot, volumes, exclusive, may_run })
    }
}
