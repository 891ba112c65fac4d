//! The volumes that tie a slot of a service to a node.

use crate::{
    ClusterVolume, Mount, MountSource, Node, SINGLE_COPY_LABEL, Service, ServiceSpec, Task, TemplateContext,
    VolumeUser, has_shared_label, is_per_task,
};

/// A mount of a named local volume in one slot of a service.
#[derive(Debug, Clone, Copy)]
pub struct SlotVolume<'a> {
    service: &'a Service,
    /// The revision that has the mount.
    revision: &'a ServiceSpec,
    slot: u32,
    /// The volume's name before its templates are expanded.
    template: &'a str,
    is_exclusive: bool,
    is_shared: bool,
    has_single_copy: bool,
}

impl<'a> SlotVolume<'a> {
    /// Returns the volumes that tie the task's slot to a node, according to the task's own revision.
    ///
    /// Global services and Compose projects have none, because their tasks cannot change nodes. Caches, volumes that
    /// are not local and volumes that are named after a single task are also excluded.
    pub fn of_task(service: &'a Service, task: &'a Task) -> impl Iterator<Item = Self> {
        Self::mounted(service, service.spec_for(task.spec_version), task.spec.mounts(), task.slot)
    }

    /// Like [`of_task`](Self::of_task), for both revisions. A volume that both mount is returned twice.
    pub fn of_slot(service: &'a Service, slot: u32) -> impl Iterator<Item = Self> {
        let revisions = [&service.spec].into_iter().chain(service.earlier_stable().map(|serving| &serving.spec));
        revisions.flat_map(move |revision| Self::mounted(service, revision, revision.mounts(), slot))
    }

    /// Like [`of_slot`](Self::of_slot), with the volumes of the older revision that a rollback would restore.
    pub fn needed_by(service: &'a Service, slot: u32) -> impl Iterator<Item = Self> {
        let older = service.revisions.iter().filter(|it| it.spec_version < service.spec_version).map(|it| &it.spec);
        let older =
            older.chain(service.previous.as_deref()).flat_map(move |it| Self::mounted(service, it, it.mounts(), slot));
        Self::of_slot(service, slot).chain(older)
    }

    fn mounted(
        service: &'a Service,
        revision: &'a ServiceSpec,
        mounts: impl Iterator<Item = &'a Mount>,
        slot: u32,
    ) -> impl Iterator<Item = Self> {
        mounts.filter_map(move |mount| {
            let MountSource::Volume { name: Some(template), spec, .. } = &mount.source else { return None };
            let can_move = !service.spec.mode.is_global() && revision.placement.node.is_none();
            let is_cache = crate::has_cache_label(&spec.labels) || crate::has_cache_label(&revision.labels);
            let is_disposable = is_per_task(template) || is_cache;
            let is_exclusive = mount.exclusive_volume().is_some() && !has_shared_label(&revision.labels);
            (can_move && spec.is_local() && !is_disposable).then_some(Self {
                service,
                revision,
                slot,
                template,
                is_exclusive,
                is_shared: has_shared_label(&spec.labels) || has_shared_label(&revision.labels),
                has_single_copy: spec.labels.get(SINGLE_COPY_LABEL).is_some_and(|it| it == "true"),
            })
        })
    }

    /// Returns whether the slot writes to the volume, and the volume is not marked as shared.
    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// Returns whether the replicas expect the same files: the volume is marked as shared, or the service is
    /// autoscaled. Load must not split data.
    pub fn is_shared(&self) -> bool {
        self.is_shared || self.service.spec.autoscale.is_some()
    }

    /// Returns whether the volume has [`SINGLE_COPY_LABEL`].
    pub fn has_single_copy(&self) -> bool {
        self.has_single_copy
    }

    /// Returns the volume's own `x-orca-standby` settings.
    pub fn standby_policy(&self) -> Option<crate::StandbyPolicy> {
        self.service.volume_policies().find(|(name, _)| name.as_str() == self.template)?.1.standby
    }

    /// Returns whether each slot has its own name for the volume.
    pub fn is_per_slot(&self) -> bool {
        crate::depends_on_slot(self.template)
    }

    /// Returns whether `copy` is a copy of this volume.
    pub fn matches(&self, copy: &ClusterVolume) -> bool {
        // A copy outlives the record of its node, so the node's architecture is not known here.
        let node = copy.node.to_string();
        ["x86_64", "aarch64"].iter().any(|architecture| copy.name == self.expand(&node, &copy.hostname, architecture))
    }

    /// Returns the slot as it is recorded in [`ClusterVolume::users`].
    pub fn user(&self) -> VolumeUser {
        let is_whole_job = self.service.spec.mode.is_job() && !self.is_per_slot();
        VolumeUser { service: self.service.spec.name.clone(), slot: if is_whole_job { 0 } else { self.slot } }
    }

    /// Returns the volume's name on `node`.
    pub fn name_on(&self, node: &Node) -> String {
        self.expand(&node.id.to_string(), &node.description.hostname, &node.description.architecture)
    }

    /// Returns the volume's name before a node is chosen. Placeholders for the node stay in it.
    pub fn name(&self) -> String {
        self.expand("{{.Node.ID}}", "{{.Node.Hostname}}", "{{.Node.Platform.Architecture}}")
    }

    /// Returns the volume's backup policy.
    pub fn backup_policy(&self) -> Option<&'a crate::BackupPolicy> {
        self.service.backup_policy(self.template)
    }

    /// Returns a key that is equal for services that share the volume, also if each slot has its own.
    pub fn sharing_key(&self) -> String {
        Self { slot: 1, ..*self }.name()
    }

    fn expand(&self, node_id: &str, hostname: &str, architecture: &str) -> String {
        if !self.template.contains("{{") {
            return self.template.to_owned();
        }

        let context = TemplateContext {
            node_id: node_id.into(),
            node_hostname: hostname.into(),
            node_architecture: architecture.into(),
            service_id: self.service.id.to_string(),
            service_name: self.service.spec.name.clone(),
            service_labels: self.revision.labels.clone(),
            task_slot: self.slot.to_string(),
            ..TemplateContext::default()
        };
        context.expand(self.template)
    }
}
