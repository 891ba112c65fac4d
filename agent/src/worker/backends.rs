//! Derives this node's backends from its containers until a manager has responded.

use std::collections::{BTreeMap, BTreeSet};

use model::confinement::CONFINED_LABEL;
use model::{Assignments, Backend, NodeId, ServiceEndpoint, Task, TaskId, TaskStatus};

/// Replaces the backends on `node` in a stored `endpoint` with the `stored` tasks that run now. The stored backends
/// lack the tasks that a shutdown stopped, and a container may get another address whenever it starts.
pub fn refresh_own_backends(
    endpoint: &mut ServiceEndpoint,
    stored: &Assignments,
    node: NodeId,
    statuses: &BTreeMap<TaskId, TaskStatus>,
) {
    let mut own = Vec::new();
    let mut routed_versions = BTreeSet::new();
    for task in stored.tasks.values().filter(|task| task.service == endpoint.service) {
        let Some(status) = statuses.get(&task.id) else { continue };
        let current = Task { status: status.clone(), node: Some(node), ..Task::clone(task) };
        let Some(mut backend) = Backend::from_task(&current) else { continue };
        backend.is_serving &= status.is_serving();

        // The routes may lack the protection that the task of a failed release needs.
        backend.is_unready = endpoint.route_state.withheld_versions.contains(&task.spec_version);

        // Only the managers know whether an admin has adopted the hostname that a deployer chose.
        if task.spec.container.labels.contains_key(CONFINED_LABEL) && endpoint.confined_to().is_none() {
            backend.hostname =
                endpoint.backends.iter().find(|it| it.task == task.id).and_then(|it| it.hostname.clone());
        }

        let listed = endpoint.backends.iter().find(|it| it.task == task.id && it.accepts_requests());
        if task.is_canary() {
            // Only the managers know whether a canary has been promoted.
            let Some(listed) = listed.filter(|_| backend.is_serving) else { continue };
            backend.is_serving = listed.is_serving;
            backend.is_canary = listed.is_canary;
        }

        if backend.is_serving && listed.is_some() {
            routed_versions.insert(task.spec_version);
        }
        own.push((task.spec_version, backend));
    }

    endpoint.starting.retain(|task| task.node != node);

    // The managers may have withheld traffic from a healthy task, as from the old half of a blue-green update.
    endpoint.backends.retain(|backend| backend.node != node);
    let is_served = !routed_versions.is_empty() || endpoint.backends.iter().any(|backend| backend.is_serving);
    for (version, mut backend) in own {
        backend.is_serving &= !is_served || routed_versions.contains(&version);
        endpoint.backends.push(backend);
    }
    endpoint.backends.sort_by_key(|backend| backend.task);
}
