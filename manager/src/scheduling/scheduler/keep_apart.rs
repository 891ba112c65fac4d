//! Applies the rules of anti-affinity while the tasks of a service are placed.

use std::collections::BTreeMap;

use model::{NodeId, SlotVolume, Task};

use super::anti_affinity::Neighbours;
use super::{IdleNeighbour, Nodes, ServiceScheduler, explain, volume_affinity};

impl ServiceScheduler<'_, '_> {
    /// Loads the rules of the task's revision, unless they are loaded.
    pub(super) fn load_neighbours(&mut self, task: &Task) {
        if self.neighbours_version.replace(task.spec_version) == Some(task.spec_version) {
            return;
        }

        self.refusal = None;
        self.idle_neighbours.clear();
        self.neighbours = Some(Neighbours::of(self.nodes.state, task)).filter(|it| !it.avoided.is_empty());
        let Some(neighbours) = &mut self.neighbours else { return };
        neighbours.add_assigned(self.nodes);
        self.idle_neighbours = IdleNeighbour::all_of(self.nodes, task);
    }

    /// Counts the idle or waiting services that could no longer start if a task ran on `node`.
    pub(super) fn blocked_idle_services(&self, node: NodeId) -> usize {
        let nodes = &self.nodes.state.nodes;
        self.idle_neighbours.iter().filter(|idle| nodes.get(&node).is_some_and(|it| idle.needs(it))).count()
    }

    pub(super) fn anti_affinity_conflict(&self, task: &Task, node: NodeId) -> Option<String> {
        self.neighbours.as_ref()?.conflict(task, node).filter(|_| !self.is_only_node(task, node))
    }

    pub(super) fn penalty(&self, task: &Task, node: NodeId) -> usize {
        self.neighbours.as_ref().map_or(0, |it| it.penalty(task, node))
    }

    /// Returns whether the task is pinned, or only `node` holds its data.
    fn is_only_node(&self, task: &Task, node: NodeId) -> bool {
        let Nodes { state, volumes, .. } = &*self.nodes;
        let Some(service) = state.services.get(&task.service) else { return false };
        let is_own = |wanted: SlotVolume<'_>| match volumes.get(&wanted.name(), node) {
            _ if volumes.bound(&wanted).is_some() => true,
            Some(copy) => !state.is_volume_in_use(copy),
            None => state.nodes.get(&node).is_some_and(|it| volumes.is_spare(&wanted.name(), it)),
        };

        task.pinned_node.is_some()
            || service.spec.belongs_to_node()
            || SlotVolume::of_task(service, task).any(is_own)
                && volume_affinity::required(state, volumes, service, task).is_some_and(|it| it.nodes.len() == 1)
    }

    /// Compares all nodes. The shared candidate order does not apply, because the result depends on the task's slot.
    pub(super) fn find_apart(&mut self, task: &Task) -> Result<NodeId, String> {
        let state = self.nodes.state;
        let mut slot = state.tasks_in_slot(task.service, task.slot_key());
        let is_ordinary = !task.is_canary() && slot.all(|it| it.node.is_none() || it.status.state.is_terminal());
        if let Some(reason) = self.refusal.as_ref().filter(|_| is_ordinary) {
            return Err(reason.clone());
        }
        if let Some(node) = self.best_of(task, state.nodes.keys().copied()) {
            return Ok(node);
        }

        let mut reasons = BTreeMap::new();
        for reason in state.nodes.keys().filter_map(|node| self.rejection_reason(task, *node)) {
            *reasons.entry(reason).or_default() += 1;
        }
        Err(self.refusal.insert(explain(&reasons)).clone())
    }
}
