//! The volumes in which a service keeps data, and which of them allow only one writer.

mod coverage;
mod policies;
mod slot;

use std::collections::BTreeSet;

use crate::{Mount, MountSource, Node, Service, ServiceSpec, TemplateContext, has_cache_label, has_shared_label};
pub use slot::SlotVolume;

impl ServiceSpec {
    /// Returns the volumes and host paths on which a task must stop before its replacement starts.
    pub fn exclusive_storage(&self) -> impl Iterator<Item = &str> {
        self.mounts().filter(|_| !has_shared_label(&self.labels)).filter_map(Mount::exclusive_storage)
    }

    pub fn has_exclusive_storage(&self) -> bool {
        self.exclusive_storage().next().is_some()
    }

    /// Returns whether a replica keeps data in a directory of its node.
    pub fn has_exclusive_path(&self) -> bool {
        !has_shared_label(&self.labels) && self.mounts().any(|mount| mount.exclusive_path().is_some())
    }
}

impl Service {
    /// Returns whether the replicas keep data in anonymous volumes, such as an image's `VOLUME`.
    pub fn has_anonymous_volume(&self) -> bool {
        self.anonymous_volume_since.is_some() && !has_cache_label(&self.spec.labels)
    }

    /// Returns whether a task must stop before its replacement starts on its anonymous volumes.
    pub fn has_exclusive_anonymous_volume(&self) -> bool {
        self.has_anonymous_volume() && !has_shared_label(&self.spec.labels)
    }

    /// Like [`ServiceSpec::rebalance_blocker`], but also knows the volumes that images declare.
    pub fn rebalance_blocker(&self) -> Option<&'static str> {
        self.spec.rebalance_blocker().or(self.has_anonymous_volume().then_some("it keeps data in anonymous volumes"))
    }
}

/// Returns the names on `node` of the volumes in which either revision of a global service keeps data. Compose projects
/// have none, because their volumes follow Docker's rules.
pub fn global_volumes(service: &Service, node: &Node) -> BTreeSet<String> {
    if !service.spec.mode.is_global() || !service.spec.is_swarm() || service.removing {
        return BTreeSet::new();
    }

    let revisions = [&service.spec, service.stable_spec()].into_iter();
    revisions.flat_map(|it| data_volumes(it).map(move |name| volume_name(service, it, name, 0, node))).collect()
}

/// Expands the name of a volume for a task in `slot` on `node`. The slot of a global service is its node.
pub fn volume_name(service: &Service, revision: &ServiceSpec, template: &str, slot: u32, node: &Node) -> String {
    let context = TemplateContext {
        node_id: node.id.to_string(),
        node_hostname: node.description.hostname.clone(),
        node_architecture: node.description.architecture.clone(),
        service_id: service.id.to_string(),
        service_name: service.spec.name.clone(),
        service_labels: revision.labels.clone(),
        task_slot: if service.spec.mode.is_global() { node.id.to_string() } else { slot.to_string() },
        ..TemplateContext::default()
    };
    context.expand(template)
}

/// Returns the unexpanded names of the local volumes of `service` that are not caches.
pub fn data_volumes(service: &ServiceSpec) -> impl Iterator<Item = &str> {
    service.mounts().filter_map(move |mount| {
        let MountSource::Volume { name: Some(name), spec, .. } = &mount.source else { return None };
        (spec.is_local() && !has_cache_label(&spec.labels) && !has_cache_label(&service.labels))
            .then_some(name.as_str())
    })
}
