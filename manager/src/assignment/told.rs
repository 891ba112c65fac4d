//! Tracks the assignments last sent to a node and updates them incrementally. Pure.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Assignments, AssignmentsDiff, NodeId, ServiceId, Task, TaskId};

use super::{Changes, assignments, contents, is_at, needs, others, part};
use crate::state::State;

type Tasks = BTreeMap<TaskId, Arc<Task>>;

/// The assignments last sent to one node.
#[derive(Debug, Clone, Default)]
pub struct Told {
    all: Assignments,
    /// Tasks whose update was withheld. They must be checked again even if they do not change.
    held: BTreeSet<TaskId>,
}

impl Told {
    /// Returns the node's complete assignments as last sent.
    pub fn all(&self) -> &Assignments {
        &self.all
    }

    /// Updates the tracker to the node's [`assignments`] in `state` and returns the diff to send.
    ///
    /// `due` must cover all changes since the previous call. `hold` may withhold task updates, and receives those tasks
    /// again on the next call.
    pub fn renew(
        &mut self,
        state: &State,
        node: NodeId,
        due: &Changes,
        hold: impl FnOnce(&mut Assignments),
    ) -> AssignmentsDiff {
        let (before, mut next) = if due.everything {
            (None, assignments(state, node))
        } else {
            let (before, next) = self.sides(state, node, due);
            (Some(before), next)
        };
        hold(&mut next);
        let held = next.tasks.iter().filter(|(id, task)| state.tasks.get(id) != Some(task));
        self.held = held.map(|(id, _)| *id).collect();
        let diff = before.as_ref().unwrap_or(&self.all).diff(&next);
        self.all.apply(diff.clone());
        diff
    }

    /// Returns the parts of the assignments that may have changed: as last sent, and as they are now.
    fn sides(&self, state: &State, node: NodeId, due: &Changes) -> (Assignments, Assignments) {
        let told = &self.all;
        let (mut were, mut are, mut services) = (Tasks::new(), Tasks::new(), self.services(state, node, due));
        for id in due.tasks.union(&self.held) {
            let (was, is) = (told.tasks.get(id), state.tasks.get(id).filter(|task| is_at(task, node)));
            // An added or removed task may be its service's first or last on this node.
            services.extend(was.xor(is).map(|task| task.service));
            were.extend(was.map(|task| (*id, task.clone())));
            are.extend(is.map(|task| (*id, task.clone())));
        }
        // Scan the node's other tasks only if the changed tasks do not determine the result.
        let all = || told.tasks.iter().filter(|(id, _)| !were.contains_key(id)).chain(&are);
        let own = LazyCell::new(|| all().map(|(_, task)| task.service).collect::<BTreeSet<_>>());
        let is_own = |service: &ServiceId| are.values().any(|task| task.service == *service) || own.contains(service);
        let networks = due.networks.iter().filter_map(|id| state.networks.get(id));
        let mut next = part(state, node, networks, &services, is_own);
        let mut before = Assignments {
            networks: pick(&told.networks, &due.networks),
            endpoints: pick(&told.endpoints, &services),
            ..Assignments::default()
        };
        if needs(&were) != needs(&are) {
            (before.secrets, before.configs) = (told.secrets.clone(), told.configs.clone());
            (next.secrets, next.configs) = contents(state, &all().map(|(id, task)| (*id, task.clone())).collect());
        }
        drop(own);
        (before.tasks, next.tasks) = (were, are);
        if due.nodes || !due.networks.is_empty() {
            (before.peers, before.neighbours) = (told.peers.clone(), told.neighbours.clone());
            (next.peers, next.neighbours) = others(state, node);
        }
        (before, next)
    }

    /// Returns the services to recompute: the changed ones, plus all services on networks that the node has joined or
    /// left.
    fn services(&self, state: &State, node: NodeId, due: &Changes) -> BTreeSet<ServiceId> {
        let mut services = due.services.clone();
        for id in &due.networks {
            let told = self.all.networks.get(id).map(|network| &network.name);
            let serves = state.networks.get(id).filter(|network| network.leases.contains_key(&node));
            let now = serves.map(|network| &network.spec.name);
            if let Some(name) = told.xor(now) {
                services.extend(state.services_on(name).map(|service| service.id));
            }
        }
        services
    }
}

fn pick<K: Ord + Copy, V: Clone>(all: &BTreeMap<K, V>, keys: &BTreeSet<K>) -> BTreeMap<K, V> {
    keys.iter().filter_map(|key| Some((*key, all.get(key)?.clone()))).collect()
}
