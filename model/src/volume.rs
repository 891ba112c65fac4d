//! The cluster's record of which node holds the data of each service slot (ADR 60).

use std::collections::{BTreeMap, BTreeSet};

use crate::volume_access::is_per_task;
use crate::{ContainerSpec, MountSource, NodeId, Service, TemplateContext, VolumeId};

/// The label that marks a volume, or all volumes of a service, as disposable if it is `true`. Such a volume does not
/// affect placement, so a task may find it empty.
pub const CACHE_VOLUME_LABEL: &str = "io.orca.volume.cache";

/// The volumes that a task must use, by name. Each has the ID that the node's copy must have, or `None` if the node may
/// create the volume.
pub type VolumeClaims = BTreeMap<String, Option<VolumeId>>;

/// One copy of a named local volume that services use. Copies with the same name on other nodes have different data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterVolume {
    pub name: String,
    /// The node that holds the data. It may have been removed from the cluster.
    pub node: NodeId,
    /// The node's hostname, which is kept so that a removed node can still be named.
    pub hostname: String,
    /// The identity of the data. `None` until a task has started on the volume, and after its last service is removed.
    pub id: Option<VolumeId>,
    /// Whether a task may have written to the volume. Until then, the record only reserves the node.
    pub may_have_data: bool,
    /// The slots that are bound to this copy, including those of services that were scaled down or removed.
    pub users: BTreeSet<VolumeUser>,
}

/// A service slot that uses a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeUser {
    /// The service's name rather than its ID, so that a stack finds its data when it is removed and deployed again.
    pub service: String,
    /// The replica number, or 0 for all tasks of a job.
    pub slot: u32,
}

impl std::fmt::Display for VolumeUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.slot == 0 { f.write_str(&self.service) } else { write!(f, "{}.{}", self.service, self.slot) }
    }
}

/// A mount of a named local volume in one slot of a service.
#[derive(Debug, Clone, Copy)]
pub struct SlotVolume<'a> {
    service: &'a Service,
    slot: u32,
    /// The volume's name before its templates are expanded.
    template: &'a str,
}

impl<'a> SlotVolume<'a> {
    /// Returns the volumes of `container` that tie `slot` to a node.
    ///
    /// Global services and Compose projects have none, because their tasks cannot change nodes. Caches, volumes with
    /// driver options and volumes that are named after a single task are also excluded.
    pub fn all(service: &'a Service, container: &'a ContainerSpec, slot: u32) -> impl Iterator<Item = Self> {
        let is_cache =
            |labels: &BTreeMap<String, String>| labels.get(CACHE_VOLUME_LABEL).is_some_and(|it| it == "true");
        container.mounts.iter().filter_map(move |mount| {
            let MountSource::Volume { name: Some(template), spec, .. } = &mount.source else { return None };
            let can_move = !service.spec.mode.is_global() && service.spec.placement.node.is_none();
            let is_disposable = is_per_task(template) || is_cache(&spec.labels) || is_cache(&service.spec.labels);
            (can_move && spec.driver_opts.is_empty() && !is_disposable).then_some(Self { service, slot, template })
        })
    }

    /// Returns the slot as it is recorded in [`ClusterVolume::users`].
    pub fn user(&self) -> VolumeUser {
        let is_whole_job = self.service.spec.mode.is_job() && !self.template.contains(".Task.Slot");
        VolumeUser { service: self.service.spec.name.clone(), slot: if is_whole_job { 0 } else { self.slot } }
    }

    /// Returns the volume's name on the node with this ID and hostname.
    pub fn name_on(&self, node: NodeId, hostname: &str) -> String {
        self.expand(node.to_string(), hostname.to_owned())
    }

    /// Returns the volume's name before a node is chosen. Placeholders for the node stay in it.
    pub fn name(&self) -> String {
        self.expand("{{.Node.ID}}".into(), "{{.Node.Hostname}}".into())
    }

    /// Returns a key that is equal for services that share the volume, also if each slot has its own.
    pub fn sharing_key(&self) -> String {
        Self { slot: 1, ..*self }.name()
    }

    fn expand(&self, node_id: String, node_hostname: String) -> String {
        if !self.template.contains("{{") {
            return self.template.to_owned();
        }
        let context = TemplateContext {
            node_id,
            node_hostname,
            service_id: self.service.id.to_string(),
            service_name: self.service.spec.name.clone(),
            service_labels: self.service.spec.labels.clone(),
            task_slot: self.slot.to_string(),
            ..TemplateContext::default()
        };
        context.expand(self.template)
    }
}
