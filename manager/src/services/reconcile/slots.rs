//! Determines which slots of a service should have a task, and classifies the tasks that they have.

use std::collections::{BTreeMap, BTreeSet};

use model::{Availability, Node, NodeState, Service, SlotHistory, SlotKey, Task, TaskId, TaskState};

use super::Plan;
use super::task::{is_available, is_earlier_migration, is_failing, is_terminated, may_run, must_evict, set_desired};
use crate::state::State;

/// The most tasks of a deployer's service that wait to be stopped. They no longer count towards its quota, and the
/// deployer controls how long each stop takes.
const CONFINED_WAITING_MAX: usize = 8;

/// The slots of a service that should have a task.
pub enum DesiredSlots<'a> {
    /// A fixed number of slots, numbered from 1 except for the numbers that the history skips.
    Numbered(u32, &'a SlotHistory),
    /// One slot per eligible node, for a global service.
    PerNode {
        /// Nodes that should have a task.
        active: BTreeSet<SlotKey>,
        /// Paused or down nodes, which keep an existing task but get no new one.
        keep_only: BTreeSet<SlotKey>,
    },
}

impl<'a> DesiredSlots<'a> {
    /// Computes the desired slots of `service`.
    pub fn new(state: &State, service: &'a Service) -> Self {
        Self::on_nodes(service, state.nodes.values())
    }

    /// Like [`new`](Self::new), but considers only `nodes` for a global service.
    pub fn on_nodes<'n>(service: &'a Service, nodes: impl Iterator<Item = &'n Node>) -> Self {
        if let Some(slots) = service.spec.mode.slots() {
            return Self::Numbered(slots, &service.slots);
        }

        let mut active = BTreeSet::new();
        let mut keep_only = BTreeSet::new();
        for node in nodes.filter(|node| is_eligible(service, node)) {
            match (service.spec.placement.availability(node), node.state) {
                (Availability::Drain, _) => false,
                (Availability::Active, NodeState::Ready) => active.insert(SlotKey::Node(node.id)),
                (Availability::Active | Availability::Pause, _) => keep_only.insert(SlotKey::Node(node.id)),
            };
        }
        Self::PerNode { active, keep_only }
    }

    /// Returns the slots that should have a task.
    pub fn iter(&self) -> Box<dyn Iterator<Item = SlotKey> + '_> {
        match self {
            Self::Numbered(count, history) => Box::new(history.numbers(*count).map(SlotKey::Slot)),
            Self::PerNode { active, .. } => Box::new(active.iter().copied()),
        }
    }

    /// Returns whether the slot should have a task.
    pub fn contains(&self, key: SlotKey) -> bool {
        match self {
            Self::Numbered(count, history) => matches!(key, SlotKey::Slot(slot) if history.contains(*count, slot)),
            Self::PerNode { active, .. } => active.contains(&key),
        }
    }

    /// Returns whether the slot may keep an existing task.
    pub fn keeps(&self, key: SlotKey) -> bool {
        self.contains(key) || matches!(self, Self::PerNode { keep_only, .. } if keep_only.contains(&key))
    }
}

fn is_eligible(service: &Service, node: &Node) -> bool {
    service.spec.placement.node.is_none_or(|pinned| pinned == node.id) && service.may_run_on(node)
}

/// A slot of a service with rolling updates, and its tasks as one revision of the service sees them.
pub struct Slot<'a> {
    pub key: SlotKey,
    /// All tasks, including the task history.
    pub tasks: Vec<&'a Task>,
    /// The newest live task of the revision that may stay on its node.
    pub current: Option<&'a Task>,
    /// Whether `current` has failed.
    pub is_failing: bool,
    /// The other live tasks, which `current` is to replace.
    pub old: Vec<&'a Task>,
    /// Whether any task serves.
    pub is_available: bool,
    /// Whether a running task must leave its node.
    pub is_evicted: bool,
    /// Whether `current` replaces a task that has to move because of an anti-affinity rule.
    pub is_separating: bool,
    /// Whether a task is still shutting down.
    pub has_stopping_task: bool,
}

impl<'a> Slot<'a> {
    /// Classifies the `tasks` of one slot.
    pub fn new(state: &State, service: &Service, key: SlotKey, tasks: Vec<&'a Task>) -> Self {
        let live = || tasks.iter().copied().filter(|task| task.is_live());
        let is_current = |task: &&Task| task.spec_version == service.spec_version && !must_evict(state, service, task);
        let current = live().filter(is_current).max_by_key(|task| (task.meta.created_at, task.id));
        let old = Vec::from_iter(live().filter(|task| Some(task.id) != current.map(|current| current.id)));

        Self {
            key,
            current,
            is_failing: current.is_some_and(|task| is_failing(state, service, task)),
            is_available: live().any(|task| is_available(state, task)),
            is_evicted: old.iter().any(|task| may_run(task) && must_evict(state, service, task)),
            is_separating: false,
            has_stopping_task: tasks.iter().any(|task| !task.is_live() && !is_terminated(task)),
            old,
            tasks,
        }
    }

    /// Returns the live tasks.
    pub fn live(&self) -> impl Iterator<Item = &'a Task> {
        self.current.into_iter().chain(self.old.iter().copied())
    }

    /// Begins or continues a move that an anti-affinity rule calls for.
    pub fn separate(&mut self) {
        self.is_separating = true;
        if self.old.is_empty() {
            self.old.extend(self.current.take());
        }
    }

    /// Returns whether the slot has no task of the service's spec yet.
    pub fn is_outdated(&self, service: &Service) -> bool {
        self.live().all(|task| task.spec_version != service.spec_version)
    }
}

/// Returns the slots that should have a replica, and removes the replicas in other slots.
pub fn replicas<'a>(state: &'a State, service: &Service, plan: &mut Plan) -> Vec<Slot<'a>> {
    let desired = DesiredSlots::new(state, service);
    replicas_among(state, service, &desired, desired.iter(), state.tasks_of(service.id), plan)
}

/// Like [`replicas`], for only the slots `keys`, which have `tasks`.
pub fn replicas_among<'a>(
    state: &State,
    service: &Service,
    desired: &DesiredSlots<'_>,
    keys: impl Iterator<Item = SlotKey>,
    tasks: impl Iterator<Item = &'a Task>,
    plan: &mut Plan,
) -> Vec<Slot<'a>> {
    let mut tasks_by_slot: BTreeMap<SlotKey, Vec<&Task>> =
        keys.filter(|key| desired.contains(*key)).map(|key| (key, Vec::new())).collect();
    let waiting = awaiting_stop(state, service, |key| !desired.keeps(key));
    for task in tasks.filter(|task| !task.is_canary() && !waiting.contains(&task.id)) {
        if !desired.keeps(task.slot_key()) {
            let end = if must_remember(service, task) { TaskState::Shutdown } else { TaskState::Remove };
            let must_end = task.desired < end && !is_earlier_migration(state, service, task);
            plan.commands.extend(must_end.then(|| set_desired(task, end)));
        } else if desired.contains(task.slot_key()) {
            tasks_by_slot.entry(task.slot_key()).or_default().push(task);
        }
        // Tasks on paused or down nodes stay unchanged until the node is available again.
    }
    tasks_by_slot.into_iter().map(|(key, tasks)| Slot::new(state, service, key, tasks)).collect()
}

/// Returns whether a task must stay in the history when its slot is given up: to show where the slot's data is if it
/// comes back, or for the logs of a failed release.
fn must_remember(service: &Service, task: &Task) -> bool {
    let rollback = service.update.as_ref().filter(|update| update.state.is_rollback());
    let is_blamed = rollback.and_then(|it| it.reason.as_deref()).is_some_and(|it| it.contains(&task.id.to_string()));
    task.home.is_some() || service.retiring || is_blamed
}

/// Returns the tasks in the `is_removed` slots that keep running until a higher one has stopped.
pub fn awaiting_stop(state: &State, service: &Service, is_removed: impl Fn(SlotKey) -> bool) -> BTreeSet<TaskId> {
    if !service.spec.ordered {
        return BTreeSet::new();
    }

    let is_reachable =
        |task: &Task| task.node.and_then(|id| state.nodes.get(&id)).is_some_and(|node| node.state != NodeState::Down);
    let leaving = state.tasks_of(service.id).filter(|task| !task.is_canary() && is_removed(task.slot_key()));
    let running = Vec::from_iter(leaving.filter(|task| may_run(task) && is_reachable(task)));
    let highest = running.iter().map(|task| task.slot).max().unwrap_or(0);

    let limit = if service.confined_to().is_some() { CONFINED_WAITING_MAX } else { usize::MAX };
    let waiting = running.into_iter().filter(|task| task.slot < highest && !must_evict(state, service, task));
    waiting.take(limit).map(|task| task.id).collect()
}
