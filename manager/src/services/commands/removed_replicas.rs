//! Keeps the anonymous volumes of a stack's replicas for the stack, when their service is removed.
//!
//! Nodes keep such volumes under the service's ID, so a service that returns gets its former ID. Only the managers'
//! own record ties it to a node: a worker could otherwise attract any service by claiming to have its volume.

use std::collections::{BTreeMap, BTreeSet};

use model::{Node, NodeDescription, RemovedReplica, Service, ServiceId, ServiceSpec, Task};

use crate::state::{Draft, IdSource, State};

/// Returns an ID that no service has.
pub(crate) fn unused_service_id(state: &State, ids: &mut IdSource) -> ServiceId {
    ServiceId::from_random(ids.next_unused(|bits| state.services.contains_key(&ServiceId::from_random(bits))))
}

/// Builds a new service. It gets the ID `fresh`, unless it brings back one that has left anonymous volumes.
pub(crate) fn new_service(draft: &Draft, fresh: ServiceId, spec: ServiceSpec, create_only: bool) -> Service {
    let former = draft.state.removed_with_volumes(&spec);

    let service = Service::new(former.unwrap_or(fresh), draft.new_meta(), spec, create_only);
    Service { anonymous_volume_since: former.map(|_| service.spec_version), ..service }
}

/// Records on their nodes where the replicas of a service that is being removed have anonymous volumes.
pub(super) fn remember_replicas(draft: &mut Draft, service: &Service) {
    let Some(stack) = service.spec.owning_stack().filter(|_| service.has_anonymous_volume()) else { return };

    let has_data = |task: &&Task| task.is_replica && task.status.has_anonymous_volume && task.status.has_run();
    let mut tasks = Vec::from_iter(draft.state.tasks_of(service.id).filter(has_data));
    tasks.sort_by_key(|task| task.meta.created_at);
    let latest = BTreeMap::from_iter(tasks.iter().filter_map(|task| Some((task.slot_key(), (task.slot, task.node?)))));

    let slots = BTreeSet::from_iter(latest.values().map(|(slot, _)| *slot));
    let mut changed = Vec::new();
    for node in draft.state.nodes.values() {
        let mut removed_replicas = node.removed_replicas.clone();
        removed_replicas.retain(|earlier| earlier.service != service.id || !slots.contains(&earlier.slot));

        for (slot, _) in latest.values().filter(|(_, home)| *home == node.id) {
            let name = service.spec.name.clone();
            removed_replicas.insert(RemovedReplica { service: service.id, stack: stack.into(), name, slot: *slot });
        }
        if removed_replicas != node.removed_replicas {
            changed.push(Node { removed_replicas, ..node.clone() });
        }
    }

    for node in changed {
        draft.put_node(node);
    }
}

/// Returns the removed replicas of `node`, without those whose volumes were deleted before it sent `description`.
pub(crate) fn still_stored(node: &Node, description: &NodeDescription) -> BTreeSet<RemovedReplica> {
    let was_deleted = |service: &ServiceId| {
        node.description.anonymous_volume_owners.contains(service)
            && !description.anonymous_volume_owners.contains(service)
    };
    node.removed_replicas.iter().filter(|replica| !was_deleted(&replica.service)).cloned().collect()
}
