//! Tracks the assignments last sent to a node and updates them incrementally. Pure.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::tables::{PEER_SHARDS, Table, TableId};
use model::{Assignments, AssignmentsDiff, NodeId, ServiceId, Task, TaskId};

use super::{
    Changes, SharedTables, View, assignment, endpoint_view, is_assigned_to, network_assignments, own_assignments,
    peer_containers, pull_credentials, secret_and_config_ids, secrets_and_configs, standbys, volumes,
};
use crate::state::State;

type Tasks = BTreeMap<TaskId, Arc<Task>>;

/// The assignments last sent to one node.
#[derive(Debug, Clone, Default)]
pub struct AssignmentTracker {
    own: Assignments,
    /// The services whose endpoints the node needs.
    views: BTreeMap<ServiceId, View>,
    tables: Vec<Arc<Table>>,
    /// Tasks whose update was withheld. They must be checked again even if they do not change.
    withheld: BTreeSet<TaskId>,
}

impl AssignmentTracker {
    /// Returns the node's assignments without the content of its tables.
    pub fn own(&self) -> &Assignments {
        &self.own
    }

    /// Returns the node's tables, sorted by ID.
    pub fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }

    /// Returns the complete assignments of `node`. This copies the content of all its tables.
    pub fn complete(&self, node: NodeId) -> Assignments {
        let mut assigned = self.own.clone();
        self.tables.iter().for_each(|table| table.content().clone().add_to(&mut assigned, node));
        assigned
    }

    /// Updates the tracker to the node's assignments in `state`, and returns the changes to [`own`](Self::own).
    ///
    /// `due` must cover all changes since the previous call. The `hold` callback may edit the new assignments to
    /// withhold task updates. Withheld tasks are passed to `hold` again on the next call.
    pub fn update(
        &mut self,
        state: &State,
        shared: &mut SharedTables,
        node: NodeId,
        due: &Changes,
        hold: impl FnOnce(&mut Assignments),
    ) -> AssignmentsDiff {
        let (before, mut next, services) = if due.everything {
            let next = own_assignments(state, shared, node);
            let mut services = affected_services(state, &Assignments::default(), &next);
            services.extend(state.publishing_services().chain(state.routed_services()).map(|service| service.id));
            let of_projects = state.services.values().filter(|service| super::project_node(service) == Some(node));
            services.extend(of_projects.map(|service| service.id));
            self.views.clear();
            (None, next, services)
        } else {
            let (before, next) = self.changed_parts(state, shared, node, due);
            let mut services = affected_services(state, &before, &next);
            services.extend(&due.services);
            (Some(before), next, services)
        };

        hold(&mut next);
        let held = next.tasks.iter().filter(|(id, task)| state.tasks.get(id) != Some(task));
        self.withheld = held.map(|(id, _)| *id).collect();
        let diff = before.as_ref().unwrap_or(&self.own).diff(&next);
        self.own.apply(diff.clone());

        // The content is equal, but all sessions share these copies.
        if due.images || due.everything {
            self.own.images = next.images;
        }

        self.update_views(state, node, services);
        self.update_tables(state, shared);
        diff
    }

    /// Returns the parts of the assignments that may have changed: as last sent, and as they are now.
    fn changed_parts(
        &self,
        state: &State,
        shared: &mut SharedTables,
        node: NodeId,
        due: &Changes,
    ) -> (Assignments, Assignments) {
        let sent = &self.own;
        let mut before = Assignments::default();
        let mut next = Assignments::default();
        for id in due.tasks.union(&self.withheld) {
            let was = sent.tasks.get(id);
            let is = state.tasks.get(id).filter(|task| is_assigned_to(task, node));
            before.tasks.extend(was.map(|task| (*id, task.clone())));
            before.pull_credentials.extend(sent.pull_credentials.get(id).map(|data| (*id, data.clone())));
            next.tasks.extend(is.map(|task| (*id, task.clone())));
        }

        next.pull_credentials = pull_credentials(state, &next.tasks);
        before.networks = pick(&sent.networks, &due.networks);
        next.networks = network_assignments(state, due.networks.iter().filter_map(|id| state.networks.get(id)), node);
        before.volumes = pick(&sent.volumes, &due.volumes);
        next.volumes = volumes::bindings(state, node, &due.volumes);
        before.hosts = pick(&sent.hosts, &due.hosts);
        next.hosts = assignment::credentials(state, node, due.hosts.iter().map(String::as_str));

        if secret_and_config_ids(&before.tasks) != secret_and_config_ids(&next.tasks) {
            let all = sent.tasks.iter().filter(|(id, _)| !before.tasks.contains_key(id)).chain(&next.tasks);
            let all: Tasks = all.map(|(id, task)| (*id, task.clone())).collect();
            (before.secrets, before.configs) = (sent.secrets.clone(), sent.configs.clone());
            (next.secrets, next.configs) = secrets_and_configs(state, shared, &all);
        }

        if due.standbys {
            before.standbys = sent.standbys.clone();
            next.standbys = standbys::of_node(state, node);
        }

        if due.images {
            before.images = sent.images.clone();
            next.images = shared.images(state);
        }

        if due.containers || !due.networks.is_empty() {
            before.peer_endpoints = sent.peer_endpoints.clone();
            next.peer_endpoints = peer_containers(state, shared, node);
        }
        (before, next)
    }

    fn update_views(&mut self, state: &State, node: NodeId, services: BTreeSet<ServiceId>) {
        let own = LazyCell::new(|| self.own.tasks.values().map(|task| task.service).collect::<BTreeSet<_>>());
        for id in services {
            match state.services.get(&id).and_then(|service| endpoint_view(state, service, node, own.contains(&id))) {
                Some(view) => self.views.insert(id, view),
                None => self.views.remove(&id),
            };
        }
    }

    fn update_tables(&mut self, state: &State, shared: &mut SharedTables) {
        let peers = (0..PEER_SHARDS).filter(|_| self.own.data_path_port.is_some()).map(TableId::Peers);
        let prefixes = self.own.networks.keys().copied().map(TableId::Prefixes);
        let endpoints = self.views.iter().map(|(service, view)| (TableId::Endpoint(*service), *view));
        let needed = peers.chain(prefixes).map(|id| (id, View::Complete)).chain(endpoints);
        self.tables.clear();
        self.tables.extend(needed.filter_map(|(id, view)| shared.get(state, id, view)));
    }
}

/// Returns the services of the tasks and networks that were added or removed.
fn affected_services(state: &State, before: &Assignments, next: &Assignments) -> BTreeSet<ServiceId> {
    let mut services = BTreeSet::new();
    for (one, other) in [(before, next), (next, before)] {
        services.extend(one.tasks.values().filter(|task| !other.tasks.contains_key(&task.id)).map(|task| task.service));
        let networks = one.networks.values().filter(|network| !other.networks.contains_key(&network.id));
        services.extend(networks.flat_map(|network| state.services_on(&network.name)).map(|service| service.id));
    }
    services
}

fn pick<K: Ord + Clone, V: Clone>(all: &BTreeMap<K, V>, keys: &BTreeSet<K>) -> BTreeMap<K, V> {
    keys.iter().filter_map(|key| Some((key.clone(), all.get(key)?.clone()))).collect()
}
