//! The revisions of a service. The newest is the *target*, and the last that succeeded is *stable*.

use crate::{AttachmentSpec, MountSource, Placement, Service, ServiceSpec, SlotKey, TaskId, Timestamp};

/// A definition of a service that is not its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    pub spec: ServiceSpec,
    /// The `spec_version` of the revision's tasks.
    pub spec_version: u64,
}

/// What a target waits for in another service of its stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// The target of the other service at the time of the deployment.
    pub spec_version: u64,
    pub kind: NeedKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeedKind {
    /// The condition in `depends_on`.
    Condition,
    /// Also the success of the other service, which takes over traffic or authenticates requests.
    Success,
}

/// The record that changed containers may have written to the exclusive storage of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StorageStart {
    /// The revision that the slot keeps.
    pub spec_version: u64,
    /// The first task of that revision, until it is known whether any of its containers ran.
    pub first_task: Option<TaskId>,
    /// The revision that the slot keeps if none did, unless that is the stable one.
    pub earlier_version: Option<u64>,
    /// When the last task of the stable revision ended there, by the clock of its node. Unset if that is unknown.
    pub stable_until: Timestamp,
}

impl ServiceSpec {
    /// Returns the images that the revision runs or mounts.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.containers().flat_map(|container| container.images())
    }

    /// Returns whether running `next` after this revision could leave data that this one cannot use.
    pub fn shares_storage_with_other_writers(&self, next: &Self) -> bool {
        self.has_exclusive_storage() && next.has_exclusive_storage() && self.has_other_writers(next)
    }
}

impl crate::ContainerSpec {
    /// Returns the images that the container runs or mounts.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        let mounted = self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Image { image, .. } => Some(image),
            _ => None,
        });
        mounted.chain([&self.image]).map(String::as_str)
    }
}

impl Service {
    /// Like [`ServiceSpec::shares_storage_with_other_writers`], but also counts the anonymous volumes that the service
    /// had at `earlier_version`.
    pub fn shares_storage_between(&self, earlier: &ServiceSpec, earlier_version: u64, next: &ServiceSpec) -> bool {
        let had_volume = self.anonymous_volume_since.is_some_and(|since| since <= earlier_version);
        earlier.shares_storage_with_other_writers(next)
            || had_volume && self.has_exclusive_anonymous_volume() && earlier.has_other_writers(next)
    }

    /// Returns the stable revision, unless the target is stable itself.
    pub fn earlier_stable(&self) -> Option<&Revision> {
        self.revisions.iter().find(|revision| Some(revision.spec_version) == self.stable)
    }

    /// Returns whether the target has yet to succeed, so that an earlier revision is stable.
    pub fn has_new_target(&self) -> bool {
        self.earlier_stable().is_some()
    }

    pub fn stable_spec(&self) -> &ServiceSpec {
        self.earlier_stable().map_or(&self.spec, |stable| &stable.spec)
    }

    pub fn stable_version(&self) -> u64 {
        self.earlier_stable().map_or(self.spec_version, |stable| stable.spec_version)
    }

    /// Returns the spec of a revision that is still stored.
    pub fn revision(&self, spec_version: u64) -> Option<&ServiceSpec> {
        if spec_version == self.spec_version {
            return Some(&self.spec);
        }
        self.revisions.iter().find(|revision| revision.spec_version == spec_version).map(|revision| &revision.spec)
    }

    /// Returns the spec that governs the tasks of `spec_version`. After a restore, tasks can have unknown revisions.
    pub fn spec_for(&self, spec_version: u64) -> &ServiceSpec {
        self.revision(spec_version).unwrap_or_else(|| self.stable_spec())
    }

    /// Returns the spec that `service rollback` deploys, if there is one.
    pub fn previous_spec(&self) -> Option<&ServiceSpec> {
        self.earlier_stable().map(|stable| &stable.spec).or(self.previous.as_deref())
    }

    /// Returns the spec before the latest update or rollback, even if that changed nothing. Only clients use it.
    pub fn former_spec(&self) -> Option<&ServiceSpec> {
        self.former.as_deref().or(self.previous_spec())
    }

    /// Returns all stored specs, beginning with the target. They may run again, so what they use must stay.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        [&self.spec].into_iter().chain(self.revisions.iter().map(|it| &it.spec)).chain(self.previous.as_deref())
    }

    /// Returns the highest `spec_version` that the service remembers.
    pub fn newest_version(&self) -> u64 {
        let others = self.revisions.iter().map(|revision| revision.spec_version);
        others.chain([self.started_version]).fold(self.spec_version, u64::max)
    }

    /// Returns whether the target has got past its dependencies, which are then never checked again.
    pub fn has_started(&self) -> bool {
        self.started_version == self.spec_version
    }

    /// Returns whether the update or rollback of the service is paused.
    pub fn is_paused(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.state.is_paused())
    }

    /// Returns whether a rollout is running or paused.
    pub fn has_unfinished_rollout(&self) -> bool {
        self.has_new_target() || self.update.as_ref().is_some_and(|update| !update.state.is_finished())
    }

    /// Returns whether the target has the stable containers, and only waits to give up or protect traffic.
    pub fn changes_only_traffic(&self) -> bool {
        let is_same = |it: &Revision| !it.spec.needs_recreate(&self.spec) && it.spec.placement == self.spec.placement;
        self.needs.values().any(|need| need.kind == NeedKind::Success) && self.earlier_stable().is_some_and(is_same)
    }

    /// Returns whether tasks of `spec_version` may still be created.
    pub fn may_run_revision(&self, spec_version: u64) -> bool {
        [self.spec_version, self.stable_version()].contains(&spec_version)
            || self.started_on.values().any(|start| start.spec_version == spec_version)
    }

    /// Returns the revision that the storage of a slot ties it to, if any.
    pub fn started_on(&self, slot: SlotKey) -> Option<u64> {
        self.started_on.get(&slot).map(|start| start.spec_version)
    }

    /// Returns the service as if its target had not been deployed, or `None` if the target is stable.
    pub fn as_stable(&self) -> Option<Self> {
        self.earlier_stable().map(|stable| self.with_only(stable))
    }

    /// Returns the service with `revision` as its only one. The settings that say how many tasks run, when they run,
    /// how they are replaced and how their volumes are protected belong to the service, and so are the newest.
    pub fn with_only(&self, revision: &Revision) -> Self {
        let policies = self.volume_policies().filter(|(name, _)| revision.spec.mounts_volume(name));
        let spec = ServiceSpec {
            mode: self.spec.mode,
            autoscale: self.spec.autoscale,
            placement: self.placement_for(revision.spec_version).clone(),
            schedule: self.spec.schedule.clone(),
            kind: self.spec.kind,
            min_available: self.spec.min_available,
            ordered: self.spec.ordered,
            volume_policies: policies.map(|(name, policy)| (name.clone(), policy.clone())).collect(),
            ..revision.spec.clone()
        };

        Self {
            spec,
            spec_version: revision.spec_version,
            started_version: revision.spec_version,
            stable: None,
            revisions: Vec::new(),
            needs: Default::default(),
            previous: None,
            update: None,
            ..self.clone()
        }
    }

    /// Returns the placement that governs the tasks of `spec_version`. For a global service it says how many tasks run,
    /// so it is always the newest.
    pub fn placement_for(&self, spec_version: u64) -> &Placement {
        if self.spec.mode.is_global() { &self.spec.placement } else { &self.spec_for(spec_version).placement }
    }

    /// Returns the networks of the target, followed by those that only other revisions use.
    pub fn attachments(&self) -> impl Iterator<Item = &AttachmentSpec> {
        let declared = self.spec.network.attachments();
        let mut others: Vec<&AttachmentSpec> = Vec::new();
        for on in self.revisions.iter().flat_map(|revision| revision.spec.network.attachments()) {
            if declared.iter().chain(others.iter().copied()).all(|known| known.network != on.network) {
                others.push(on);
            }
        }
        declared.iter().chain(others)
    }
}
