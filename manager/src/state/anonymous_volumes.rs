//! Learns from the nodes' reports which replicas keep data in anonymous volumes. Managers do not read images, so a spec
//! does not show an image's `VOLUME`.

use model::{NodeId, Service, ServiceId, ServiceSpec, Task};

use super::State;

impl State {
    /// Returns whether the tasks of the service are replicas of a swarm service that run until they are replaced.
    pub(crate) fn is_long_running(&self, service: &Service) -> bool {
        service.spec.is_swarm() && !service.is_scheduled() && !self.is_one_off(service)
    }

    /// Returns whether the service's tasks pass their anonymous volumes on to the next task of their slot.
    pub(crate) fn passes_volumes_on(&self, service: &Service) -> bool {
        self.is_long_running(service) && !model::has_cache_label(&service.spec.labels)
    }

    /// Returns the ID of a removed service that `spec` brings back, if a node still has its anonymous volumes.
    pub(crate) fn removed_with_volumes(&self, spec: &ServiceSpec) -> Option<ServiceId> {
        let stack = spec.owning_stack().filter(|_| spec.is_swarm())?;
        let mut removed = self.nodes.values().flat_map(|node| &node.removed_replicas);
        let found = removed.find(|replica| replica.stack == stack && replica.name == spec.name)?;
        (!self.services.contains_key(&found.service)).then_some(found.service)
    }

    /// Returns the node on which a slot had its anonymous volumes when its service was removed.
    pub(crate) fn home_before_removal(&self, service: ServiceId, slot: u32) -> Option<NodeId> {
        let mut nodes = self.nodes.values();
        nodes
            .find(|node| node.removed_replicas.iter().any(|it| it.service == service && it.slot == slot))
            .map(|it| it.id)
    }

    /// Ties `task` to its node if it is a replica that reports an anonymous volume. Returns the new
    /// [`Service::anonymous_volume_since`], if that changes.
    pub(crate) fn claim_anonymous_volume(&self, task: &mut Task) -> Option<u64> {
        if !task.status.has_anonymous_volume || !task.is_live() || task.is_canary() {
            return None;
        }
        let service = self.services.get(&task.service).filter(|service| self.passes_volumes_on(service))?;

        // A task from format 1 does not have the mark yet.
        task.is_replica = true;
        if task.pinned_node.is_none() {
            task.home = task.node.or(task.home);
        }

        let is_oldest = service.anonymous_volume_since.is_none_or(|since| task.spec_version < since);
        is_oldest.then_some(task.spec_version)
    }

    /// Returns whether the service's target has run without an anonymous volume, and no task uses one any longer.
    pub(crate) fn has_dropped_anonymous_volumes(&self, service: &Service) -> bool {
        let is_of_target = |task: &Task| task.spec_version == service.spec_version;
        let uses_one =
            |task: &Task| task.status.has_anonymous_volume && (is_of_target(task) || !task.status.state.is_terminal());

        self.replicas_of(service, service.spec_version).any(|task| task.status.has_run())
            && !self.tasks_of(service.id).any(uses_one)
    }
}
