//! The rule that a task never writes to a volume or host path together with its predecessor.
//!
//! A container with such storage gets the desired state `Run` only when its predecessors have exited and cannot start
//! again. Desired states are persisted in order, so the rule also holds for restarts and after a reboot.

use std::collections::BTreeSet;

use model::{Assignments, ContainerId, Mount, ServiceId, Task, TaskState, has_shared_label};

use super::{Observed, ObservedContainer, is_of_project};

/// The volumes and host paths that a task's container mounts writable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeWriter {
    pub service: ServiceId,
    pub slot: u32,
    /// The names of the volumes, and the paths.
    pub volumes: BTreeSet<String>,
    /// Those of them for which the container waits for its predecessors.
    pub exclusive: BTreeSet<String>,
    /// Whether the container runs, or could start without a change of its desired state.
    pub may_run: bool,
}

impl VolumeWriter {
    /// Describes a container with `mounts`, whose templates must be expanded. It waits for its predecessors on the
    /// `exclusive` storage. Returns `None` if it writes to no storage.
    pub fn new<'a>(
        service: ServiceId,
        slot: u32,
        mounts: impl IntoIterator<Item = &'a Mount>,
        exclusive: impl IntoIterator<Item = &'a str>,
        may_run: bool,
    ) -> Option<Self> {
        let written = mounts.into_iter().filter_map(|mount| mount.writable_volume().or(mount.exclusive_path()));
        let volumes: BTreeSet<String> = written.map(Into::into).collect();
        let exclusive = exclusive.into_iter().map(Into::into).collect();
        (!volumes.is_empty()).then_some(Self { service, slot, volumes, exclusive, may_run })
    }

    /// Adds the storage of `other`, which describes the same container.
    pub fn merge(mut self, other: Self) -> Self {
        self.volumes.extend(other.volumes);
        self.exclusive.extend(other.exclusive);
        self
    }

    /// Returns whether the container has a volume that `earlier` lacks, and lacks an anonymous one of `earlier`. The
    /// new volume may then be filled from the old one, which must not change meanwhile.
    fn may_inherit_from(&self, earlier: &Self) -> bool {
        self.volumes.difference(&earlier.volumes).any(|name| !name.contains('/'))
            && earlier.volumes.difference(&self.volumes).any(|name| self.exclusive.contains(name))
    }
}

/// The containers that may write to volumes, including those that the current pass has admitted.
pub(super) struct Writers<'a> {
    desired: &'a Assignments,
    admitted: Vec<(ContainerId, &'a ObservedContainer)>,
}

impl<'a> Writers<'a> {
    pub(super) fn new(desired: &'a Assignments, observed: &'a Observed) -> Self {
        let containers = observed.containers.iter().map(|(id, container)| (*id, container));
        let admitted = containers.filter(|(_, container)| container.writer.as_ref().is_some_and(|it| it.may_run));
        Self { desired, admitted: admitted.collect() }
    }

    /// Lets a container run, or fails with the container that it must wait for.
    pub(super) fn admit(&mut self, id: ContainerId, container: &'a ObservedContainer) -> Result<(), ContainerId> {
        let Some(writer) = container.writer.as_ref().filter(|writer| !writer.may_run) else { return Ok(()) };

        let service = self.desired.endpoints.get(&writer.service);
        let task = container.task.and_then(|task| self.desired.tasks.get(&task));
        let is_shared = service.zip(task).is_some_and(|(it, task)| has_shared_label(it.labels_for(task.spec_version)));
        let blocks = |other: &ObservedContainer| {
            if is_shared {
                return other.writer.as_ref().is_some_and(|earlier| writer.may_inherit_from(earlier));
            }
            self.precedes(other, writer) || self.take_turns(other, container)
        };
        if let Some((other, _)) = self.admitted.iter().find(|(_, other)| blocks(other)) {
            return Err(*other);
        }

        self.admitted.push((id, container));
        Ok(())
    }

    /// Returns whether `next` takes over a volume from `container`, rather than sharing it on purpose.
    fn precedes(&self, container: &ObservedContainer, next: &VolumeWriter) -> bool {
        let Some(writer) = &container.writer else { return false };
        let is_same_service = writer.service == next.service;
        // A service that is renamed, or removed and created again, has a new ID. `up` removes such containers first.
        let is_withdrawn = |task: &Task| {
            let is_removed = task.desired == TaskState::Remove && !is_same_service && !task.is_compose_container();
            is_removed || task.status.state == TaskState::Orphaned
        };

        let task = container.task.and_then(|task| self.desired.tasks.get(&task));
        let is_earlier = is_same_service && writer.slot == next.slot || task.is_none_or(|task| is_withdrawn(task));
        (is_earlier || self.are_namesakes(writer.service, next.service)) && !writer.volumes.is_disjoint(&next.exclusive)
    }

    /// Returns whether two containers of one service write to the same volume, and at least one is a one-off task.
    fn take_turns(&self, running: &ObservedContainer, next: &ObservedContainer) -> bool {
        let (Some(one), Some(other)) = (&running.writer, &next.writer) else { return false };
        let origin = |it: &ObservedContainer| self.desired.tasks.get(&it.task?)?.spec.container.origin();
        let is_related = match (origin(running), origin(next)) {
            (None, None) => false,
            (of_one, of_other) => of_one.unwrap_or(one.service) == of_other.unwrap_or(other.service),
        };
        is_related && !one.volumes.is_disjoint(&other.exclusive)
    }

    /// Returns whether the services belong to a project and a stack of one name, which gives their volumes equal names.
    fn are_namesakes(&self, one: ServiceId, other: ServiceId) -> bool {
        let owner = |service| {
            let endpoint = self.desired.endpoints.get(&service)?;
            Some((&endpoint.stack.as_ref()?.stack, is_of_project(endpoint)))
        };
        owner(one).is_some_and(|(name, is_project)| owner(other) == Some((name, !is_project)))
    }
}
