//! Anti-affinity: keeps the slots of services on different nodes, or in different zones.
//!
//! The rules compare slots, so a task never blocks its own replacement. A slot occupies the node of its volumes even
//! while it has no task there. A task that has only one possible node is never refused: the other one moves away.

use std::collections::{BTreeMap, BTreeSet};

use model::{AntiAffinity, Attribute, NodeId, Service, SlotKey, SlotVolume, Task, TopologyDomain};

use super::Nodes;
use crate::state::State;

/// One rule, and the slots of the avoided service in each domain.
pub(super) struct Avoided<'a> {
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
    pub(crate) fn count(&self, state: &State, task: &Task, node: NodeId) -> usize {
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
    pub(super) state: &'a State,
    pub(super) avoided: Vec<Avoided<'a>>,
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
