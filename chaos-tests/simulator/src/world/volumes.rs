//! Simulates the data in the nodes' volumes. An ID stands for the contents of one copy.

use std::time::Duration;

use agent::worker::{first_revision, storage_check};
use model::{Assignments, ContainerId, Task, TaskStatus, Timestamp, VolumeId};

use super::World;
use crate::mutant::{Mutant, releases};
use crate::stacks::{IDLE_LABEL, named_volumes};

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
        let now = self.node_wall_time(node);
        let agent = &mut self.nodes[node];
        let Some(record) = agent.containers.get(&id).filter(|it| !it.spec.labels.contains_key(IDLE_LABEL)) else {
            return;
        };

        for name in named_volumes(&record.spec, record.slot) {
            // The check cannot see a write after the clock has stepped back, so the times of files only advance.
            let advance = |at: &mut Timestamp| *at = now.max(at.plus(Duration::from_nanos(1)));
            agent.volumes_changed_at.entry(name.clone()).and_modify(advance).or_insert(now);

            self.last_writers.insert(name.clone(), record.spec.image.clone());
            *agent.volume_writes.entry(name).or_default() += 1;
        }
    }

    /// Answers [`Task::storage_check_since`] for the node's tasks.
    pub(super) fn check_storage(&mut self, node: usize, assignments: &Assignments) {
        for task in assignments.tasks.values() {
            if let Some(since) = task.storage_check_since {
                self.check_storage_of(node, task, since);
            }
        }
    }

    fn check_storage_of(&mut self, node: usize, task: &Task, since: Timestamp) {
        let now = self.node_wall_time(node);
        let agent = &mut self.nodes[node];

        let is_older = |name: String| agent.volumes_changed_at.get(&name).is_none_or(|at| *at <= since);
        let mut volumes = task.spec.containers().flat_map(|spec| named_volumes(spec, task.slot));
        let is_unchanged = since != Timestamp::NEVER && volumes.all(is_older)
            || self.mutant == Some(Mutant::Release(releases::Bug::OverlooksChangedFiles));

        let status = match agent.containers.values_mut().find(|it| it.task == task.id && it.member_name().is_none()) {
            Some(record) => &mut record.status,
            // Only the managers still have the status of a task whose container an earlier daemon has removed.
            None if task.status.state.is_terminal() => {
                let known = || TaskStatus { revision: first_revision(task, now), ..task.status.clone() };
                agent.daemon.reports.entry(task.id).or_insert_with(known)
            }
            None => return,
        };

        if storage_check::needs_walk(status, true) {
            status.storage = storage_check::answer(is_unchanged, status.state.is_terminal());
            status.revision += 1;
            self.schedule_report(node);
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
