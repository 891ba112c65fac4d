//! Tracks the assignments last sent to a node and updates them incrementally. Pure.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Assignments, AssignmentsDiff, NodeId, ServiceId, Task, TaskId};

use super::{
    Changes, assignments, is_assigned_to, partial_assignments, peers_and_containers, routes, secret_and_config_ids,
    secrets_and_configs,
};
use crate::state::State;

type Tasks = BTreeMap<TaskId, Arc<Task>>;

/// The assignments last sent to one node.
#[derive(Debug, Clone, Default)]
pub struct AssignmentTracker {
    current: Assignments,
    /// Tasks whose update was withheld. They must be checked again even if they do not change.
    withheld: BTreeSet<TaskId>,
}

impl AssignmentTracker {
    /// Returns the node's complete assignments as last sent.
    pub fn current(&self) -> &Assignments {
        &self.current
    }

    /// Updates the tracker to the node's [`assignments`] in `state` and returns the diff to send.
    ///
    /// `due` must cover all changes since the previous call. The `hold` callback may edit the new assignments to
    /// withhold task updates. Withheld tasks are passed to `hold` again on the next call.
    pub fn update(
        &mut self,
        state: &State,
        node: NodeId,
        due: &Changes,
        hold: impl FnOnce(&mut Assignments),
    ) -> AssignmentsDiff {
        let (before, mut next) = if due.everything {
            (None, assignments(state, node))
        } else {
            let (before, next) = self.changed_parts(state, node, due);
            (Some(before), next)
        };
        hold(&mut next);
        let held = next.tasks.iter().filter(|(id, task)| state.tasks.get(id) != Some(task));
        self.withheld = held.map(|(id, _)| *id).collect();
        let diff = before.as_ref().unwrap_or(&self.current).diff(&next);
        self.current.apply(diff.clone());
        diff
    }

    /// Returns the parts of the assignments that may have changed: as last sent, and as they are now.
    fn changed_parts(&self, state: &State, node: NodeId, due: &Changes) -> (Assignments, Assignments) {
        let sent = &self.current;
        let (mut old_tasks, mut new_tasks, mut services) =
            (Tasks::new(), Tasks::new(), self.dirty_services(state, node, due));
        for id in due.tasks.union(&self.withheld) {
            let (was, is) = (sent.tasks.get(id), state.tasks.get(id).filter(|task| is_assigned_to(task, node)));
            // An added or removed task may be its service's first or last on this node.
            services.extend(was.xor(is).map(|task| task.service));
            old_tasks.extend(was.map(|task| (*id, task.clone())));
            new_tasks.extend(is.map(|task| (*id, task.clone())));
        }
        // Scan the node's other tasks only if the changed tasks do not determine the result.
        let all = || sent.tasks.iter().filter(|(id, _)| !old_tasks.contains_key(id)).chain(&new_tasks);
        let own = LazyCell::new(|| all().map(|(_, task)| task.service).collect::<BTreeSet<_>>());
        let is_own =
            |service: &ServiceId| new_tasks.values().any(|task| task.service == *service) || own.contains(service);
        let networks = due.networks.iter().filter_map(|id| state.networks.get(id));
        let mut next = partial_assignments(state, node, networks, &services, is_own);
        next.hosts = routes::credentials(state, due.hosts.iter().map(String::as_str));
        let mut before = Assignments {
            networks: pick(&sent.networks, &due.networks),
            endpoints: pick(&sent.endpoints, &services),
            hosts: pick(&sent.hosts, &due.hosts),
            ..Assignments::default()
        };
        if secret_and_config_ids(&old_tasks) != secret_and_config_ids(&new_tasks) {
            (before.secrets, before.configs) = (sent.secrets.clone(), sent.configs.clone());
            (next.secrets, next.configs) =
                secrets_and_configs(state, &all().map(|(id, task)| (*id, task.clone())).collect());
        }
        drop(own);
        (before.tasks, next.tasks) = (old_tasks, new_tasks);
        if due.nodes || !due.networks.is_empty() {
            (before.peers, before.peer_endpoints) = (sent.peers.clone(), sent.peer_endpoints.clone());
            (next.peers, next.peer_endpoints) = peers_and_containers(state, node);
        }
        (before, next)
    }

    /// Returns the services to recompute: the changed ones, plus all services on networks that the node has joined or
    /// left.
    fn dirty_services(&self, state: &State, node: NodeId, due: &Changes) -> BTreeSet<ServiceId> {
        let mut services = due.services.clone();
        for id in &due.networks {
            let sent = self.current.networks.get(id).map(|network| &network.name);
            let serves = state.networks.get(id).filter(|network| network.leases.contains_key(&node));
            let now = serves.map(|network| &network.spec.name);
            if let Some(name) = sent.xor(now) {
                services.extend(state.services_on(name).map(|service| service.id));
            }
        }
        services
    }
}

fn pick<K: Ord + Clone, V: Clone>(all: &BTreeMap<K, V>, keys: &BTreeSet<K>) -> BTreeMap<K, V> {
    keys.iter().filter_map(|key| Some((key.clone(), all.get(key)?.clone()))).collect()
}
