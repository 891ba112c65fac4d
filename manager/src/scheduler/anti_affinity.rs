//! Anti-affinity: keeps the slots of services on different nodes, or in different zones.
//!
//! The rules compare slots, so a task never blocks its own replacement. A slot occupies the node of its volumes even
//! while it has no task there. A task that has only one possible node is never refused: the other one moves away.

use std::collections::{BTreeMap, BTreeSet};

use model::{AntiAffinity, Attribute, NodeId, Service, SlotKey, SlotVolume, Task, TopologyDomain};

use super::{IdleNeighbour, Nodes, ServiceScheduler, explain, volume_affinity};
use crate::state::State;

/// One rule, and the slots of the avoided service in each domain.
struct Avoided<'a> {
    rule: &'a AntiAffinity,
    service: &'a Service,
    slots: BTreeMap<TopologyDomain, BTreeSet<SlotKey>>,
}

impl Avoided<'_> {
    fn add(&mut self, state: &State, slot: SlotKey, node: NodeId) {
        if let Some(node) = state.nodes.get(&node) {
            self.slots.entry(self.rule.domain(node)).or_default().insert(slot);
        }
    }

    /// Counts the slots with which `task` would share the domain of `node`.
    fn count(&self, state: &State, task: &Task, node: NodeId) -> usize {
        let Some(slots) = state.nodes.get(&node).and_then(|it| self.slots.get(&self.rule.domain(it))) else { return 0 };
        if task.service != self.service.id {
            return slots.len();
        }

        // Canaries are additional tasks, for which there may be no further node.
        let is_canary = |slot: &&SlotKey| matches!(slot, SlotKey::Slot(number) if *number > model::CANARY_SLOT_BASE);
        let replicas = slots.len() - slots.iter().rev().take_while(is_canary).count();
        if task.is_canary() { 0 } else { replicas.saturating_sub(usize::from(slots.contains(&task.slot_key()))) }
    }
}

/// What the tasks of one revision of a service stay away from.
pub struct Neighbours<'a> {
    state: &'a State,
    avoided: Vec<Avoided<'a>>,
}

impl<'a> Neighbours<'a> {
    /// Finds the neighbours of the revision that `task` belongs to.
    pub fn of(state: &'a State, task: &Task) -> Self {
        Self::among(state, task, |_| true)
    }

    /// Like [`of`](Self::of), but ignores the tasks for which `counts` returns `false`.
    pub fn among(state: &'a State, task: &Task, counts: impl Fn(&Task) -> bool) -> Self {
        let rules = state.services.get(&task.service).map(|it| state.avoided_by(it, task.spec_version));
        let mut avoided = Vec::new();
        for (rule, service) in rules.unwrap_or_default() {
            let active = state.tasks_of(service.id).filter(|it| !it.status.state.is_terminal() && counts(it));
            let places = active.filter_map(|it| Some((it.slot_key(), it.node?))).chain(homes(state, service));

            let mut entry = Avoided { rule, service, slots: BTreeMap::new() };
            places.for_each(|(slot, node)| entry.add(state, slot, node));
            avoided.push(entry);
        }
        Self { state, avoided }
    }

    /// Describes a required rule that `task` would break on `node`.
    pub fn conflict(&self, task: &Task, node: NodeId) -> Option<String> {
        let broken = self.avoided.iter().find(|it| it.rule.is_required && it.count(self.state, task, node) > 0)?;
        let own = self.state.services.get(&task.service)?;

        // The reader may have no access to the other stack.
        let other = &broken.service.spec;
        let name = if other.owning_stack() == own.spec.owning_stack() { other.name.as_str() } else { "another stack" };
        Some(match &broken.rule.topology {
            Attribute::Id => format!("anti-affinity with {name}"),
            topology => format!("anti-affinity with {name} in the same {topology}"),
        })
    }

    /// Returns whether `task` breaks a required rule where it is.
    pub fn is_too_close(&self, task: &Task) -> bool {
        !task.status.state.is_terminal() && task.node.is_some_and(|node| self.conflict(task, node).is_some())
    }

    /// Counts the avoided slots that `task` would be close to on `node`.
    pub(super) fn penalty(&self, task: &Task, node: NodeId) -> usize {
        self.avoided.iter().map(|it| it.count(self.state, task, node)).sum()
    }

    /// Records the assignments of the current pass.
    pub(super) fn add_assigned(&mut self, nodes: &Nodes<'_>) {
        for (node, resources) in &nodes.resources {
            resources.assigned.iter().for_each(|other| self.add(other, *node));
        }
    }

    /// Records an assignment that is not in the state yet.
    pub(super) fn add(&mut self, task: &Task, node: NodeId) {
        for avoided in self.avoided.iter_mut().filter(|it| it.service.id == task.service) {
            avoided.add(self.state, task.slot_key(), node);
        }
    }
}

/// Returns the nodes that hold the volumes of the service's slots, or are about to. A service without replicas keeps
/// them, because it is expected back.
fn homes(state: &State, service: &Service) -> Vec<(SlotKey, NodeId)> {
    let mut homes = Vec::new();
    if service.removing || state.is_one_off(service) {
        return homes;
    }

    let is_wanted = |slot: u32| service.has_slot(slot) || !service.wants_containers();
    let copies = BTreeMap::from_iter(state.volumes.of_service(&service.spec.name).map(|it| ((&it.name, it.node), it)));
    for volume in copies.into_values() {
        let target = state.move_of(&volume.name, volume.node).map(|moving| moving.target);
        for user in volume.users.iter().filter(|it| it.service == service.spec.name && is_wanted(it.slot)) {
            if SlotVolume::of_slot(service, user.slot).any(|it| it.matches(volume)) {
                homes.extend(target.into_iter().chain([volume.node]).map(|node| (SlotKey::Slot(user.slot), node)));
            }
        }
    }
    homes
}

/// Checks that none of the `arriving` tasks would break a required rule on `node`.
///
/// # Errors
/// Describes the rule.
pub fn check<'a>(state: &State, mut arriving: impl Iterator<Item = &'a Task>, node: NodeId) -> Result<(), String> {
    arriving.find_map(|task| Neighbours::of(state, task).conflict(task, node)).map_or(Ok(()), Err)
}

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
