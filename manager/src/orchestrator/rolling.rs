//! Reconciles Swarm-style services, whose tasks are replaced by rolling updates and kept as task history.

use std::collections::{BTreeMap, BTreeSet};

use model::{Service, SlotKey, Task, TaskId, TaskState, Timestamp, UpdateOrder};

use super::slots::DesiredSlots;
use super::task::{
    create, is_displaced_by_update, is_on_drained_node, is_terminated, must_evict, new_task, new_task_in_state,
    reconcile_task, remove, set_desired, shut_down,
};
use super::update::{self, UpdateBudget};
use super::{Plan, dependencies, open_slots};
use crate::scheduler;
use crate::state::{Command, IdSource, State};

/// A service slot and the tasks that currently occupy it.
pub struct Slot<'a> {
    pub key: SlotKey,
    /// The newest live task that matches the service's spec and placement.
    pub current: Option<&'a Task>,
    /// Whether `current` has failed.
    pub is_failing: bool,
    /// The other live tasks, which `current` is to replace.
    pub old: Vec<&'a Task>,
    /// Whether a task in this slot is still shutting down.
    pub has_stopping_task: bool,
    /// Whether an update of the constraints moves the slot to another node.
    is_displaced: bool,
}

impl Slot<'_> {
    /// Returns whether the slot still has an old spec version or placement, and is waiting for its turn in an update.
    pub fn is_outdated(&self, service: &Service) -> bool {
        self.current.is_none()
            && (self.is_displaced || self.old.iter().any(|task| task.spec_version != service.spec_version))
    }
}

/// Reconciles the replicas of one service.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let slots = replica_slots(state, service, plan);
    if service.removing {
        return;
    }
    let dependency_status = dependencies::check_start(state, service);
    if dependency_status.is_met() {
        plan.open_slots = Some(open_slots::select(service, &slots, now, plan.limits));
    }
    // There is no budget if the service is about to be rolled back.
    if let Some(budget) = update::advance(service, &slots, &dependency_status, now, plan) {
        SlotReconciler { state, service, may_start: dependency_status.is_met(), now, ids, plan }.run(&slots, budget);
    }
}

/// Returns the slots that should have a replica, and removes the replicas in other slots.
pub fn replica_slots<'a>(state: &'a State, service: &Service, plan: &mut Plan) -> Vec<Slot<'a>> {
    let desired = DesiredSlots::new(state, service);
    slots_among(state, service, &desired, desired.iter(), state.tasks_of(service.id), plan)
}

/// Like [`replica_slots`], for only the slots `keys`, which have `tasks`.
pub fn slots_among<'a>(
    state: &State,
    service: &Service,
    desired: &DesiredSlots<'_>,
    keys: impl Iterator<Item = SlotKey>,
    tasks: impl Iterator<Item = &'a Task>,
    plan: &mut Plan,
) -> Vec<Slot<'a>> {
    let may_stop = !service.removing || dependencies::dependents_are_removed(state, service);
    let mut tasks_by_slot: BTreeMap<SlotKey, Vec<&Task>> =
        keys.filter(|key| desired.contains(*key)).map(|key| (key, Vec::new())).collect();
    for task in tasks.filter(|task| !task.is_canary() || service.removing) {
        if !desired.keeps(task.slot_key()) {
            let should_remove = task.desired < TaskState::Remove && may_stop;
            plan.commands.extend(should_remove.then(|| remove(task)));
        } else if desired.contains(task.slot_key()) {
            tasks_by_slot.entry(task.slot_key()).or_default().push(task);
        }
        // Tasks on paused or down nodes stay unchanged until the node is available again.
    }
    tasks_by_slot.into_iter().map(|(key, tasks)| build_slot(state, service, key, &tasks)).collect()
}

/// Classifies the tasks of one slot.
pub fn build_slot<'a>(state: &State, service: &Service, key: SlotKey, tasks: &[&'a Task]) -> Slot<'a> {
    let is_up_to_date = |task: &&Task| task.spec_version == service.spec_version && !must_evict(state, service, task);
    let live = || tasks.iter().copied().filter(|task| task.is_live());
    let current = live().filter(is_up_to_date).max_by_key(|task| (task.meta.created_at, task.id));
    let is_failing = current.is_some_and(|task| update::is_failing(state, service, task));
    let old = live().filter(|task| Some(task.id) != current.map(|current| current.id)).collect();
    Slot {
        key,
        current,
        is_failing,
        old,
        is_displaced: live()
            .any(|task| is_displaced_by_update(state, service, task) && !is_on_drained_node(state, service, task)),
        has_stopping_task: tasks.iter().any(|task| !task.is_live() && !is_terminated(task)),
    }
}

/// Returns whether a slot's old container must be gone before the new one is created. This is true for singletons, and
/// for services with a fixed container name or a static IP address.
fn is_exclusive(service: &Service) -> bool {
    let is_fixed = |a: &model::AttachmentSpec| a.ipv4_address.is_some() || a.ipv6_address.is_some();
    service.spec.singleton
        || service.spec.container_name.is_some()
        || service.spec.network.attachments().iter().any(is_fixed)
}

/// Returns the order (start-first or stop-first) of the current update or rollback.
pub fn order(service: &Service) -> UpdateOrder {
    update::active_config(service).order
}

/// Creates, replaces and stops the tasks in a service's slots.
pub struct SlotReconciler<'a, 'b> {
    pub state: &'a State,
    pub service: &'a Service,
    /// Whether the service's dependencies are met.
    pub may_start: bool,
    pub now: Timestamp,
    pub ids: &'b mut IdSource,
    pub plan: &'b mut Plan,
}

impl SlotReconciler<'_, '_> {
    /// Reconciles `slots` until the plan is full. `budget` limits the number of outdated tasks that are replaced.
    pub fn run(mut self, slots: &[Slot<'_>], mut budget: UpdateBudget) {
        let blocking = self.blocking_predecessors(slots);
        for slot in slots {
            if self.plan.is_full() {
                return;
            }
            self.reconcile_slot(slot, &mut budget, &blocking);
        }
    }

    /// Returns the old tasks whose replacements should start first, but fit on no node until the old task stops.
    fn blocking_predecessors(&self, slots: &[Slot<'_>]) -> BTreeSet<TaskId> {
        let mut pairs = Vec::new();
        for slot in slots.iter().filter(|slot| !slot.has_stopping_task) {
            if let Some(new) = slot.current.filter(|task| task.node.is_none() && task.desired == TaskState::Running) {
                pairs.extend(slot.old.iter().map(|old| (new, *old)));
            }
        }
        scheduler::blocking_predecessors(self.state, &pairs)
    }

    fn reconcile_slot(&mut self, slot: &Slot<'_>, budget: &mut UpdateBudget, blocking: &BTreeSet<TaskId>) {
        if self.relocate_while_paused(slot) {
            return;
        }
        match (slot.current, slot.old.as_slice()) {
            (None, []) => self.fill(slot),
            // An interrupted update left several old tasks. Keep one, preferably one that is serving.
            (None, [_, _, ..]) => {
                let best = slot.old.iter().position(|task| task.status.is_serving()).unwrap_or(0);
                let others = slot.old.iter().enumerate().filter(|(index, _)| *index != best);
                self.plan.commands.extend(others.map(|(_, task)| shut_down(task)));
            }
            (None, [old])
                if slot.is_outdated(self.service)
                    && !budget.try_take()
                    && !is_on_drained_node(self.state, self.service, old) =>
            {
                // The slot waits for its turn in the update. Until then, only an orphaned task is shut down.
                if old.status.state == TaskState::Orphaned {
                    self.plan.commands.push(shut_down(old));
                }
            }
            (None, [old]) => self.start_replacement(slot, old),
            (Some(current), []) => reconcile_task(self.state, self.service, current, self.now, self.ids, self.plan),
            (Some(current), old) => self.continue_replacement(slot, current, old, blocking),
        }
    }

    fn fill(&mut self, slot: &Slot<'_>) {
        if slot.has_stopping_task && is_exclusive(self.service) {
            return;
        }
        self.create(slot.key, if self.must_wait_for_stop(slot) { TaskState::Ready } else { TaskState::Running });
    }

    /// Returns whether a new task must wait to start, because the order is stop-first and an old task is still shutting
    /// down.
    fn must_wait_for_stop(&self, slot: &Slot<'_>) -> bool {
        slot.has_stopping_task && order(self.service) == UpdateOrder::StopFirst
    }

    /// Takes the first step of replacing `old`: creates the new task, or shuts `old` down if it has terminated or
    /// cannot coexist with the new task.
    fn start_replacement(&mut self, slot: &Slot<'_>, old: &Task) {
        if is_terminated(old) || self.may_start && is_exclusive(self.service) {
            self.plan.commands.push(shut_down(old));
        } else if !is_exclusive(self.service) {
            let starts_now = self.starts_first(old) && !self.must_wait_for_stop(slot);
            self.create(slot.key, if starts_now { TaskState::Running } else { TaskState::Ready });
        }
    }

    /// Returns whether the replacement must be serving before `old` stops. Rebalancing always uses start-first.
    fn starts_first(&self, old: &Task) -> bool {
        let is_rebalanced = old.spec_version == self.service.spec_version && !must_evict(self.state, self.service, old);
        is_rebalanced && self.service.rebalances || order(self.service) == UpdateOrder::StartFirst
    }

    /// While an update is paused, replaces an old task that lost its node with a task of the same spec, because the new
    /// spec is known to fail. Returns whether it planned a step.
    fn relocate_while_paused(&mut self, slot: &Slot<'_>) -> bool {
        let is_paused = self.service.update.as_ref().is_some_and(|update| update.state.is_paused());
        let [old] = slot.old[..] else { return false };
        if !is_paused || old.spec_version == self.service.spec_version {
            return false;
        }
        if is_on_drained_node(self.state, self.service, old) || old.status.state == TaskState::Orphaned {
            let task = new_task(self.state, self.service, slot.key, self.ids, self.now, TaskState::Ready);
            let task = Task { spec: old.spec.clone(), spec_version: old.spec_version, ..task };
            self.plan.commands.extend([shut_down(old), create(self.service, task)]);
            return true;
        }
        let may_run = |current: &Task| current.desired == TaskState::Running && !is_terminated(current);
        let is_alone = !slot.has_stopping_task && !slot.current.is_some_and(may_run);
        let may_overlap = order(self.service) == UpdateOrder::StartFirst && !is_exclusive(self.service);
        let starts = old.desired == TaskState::Ready && self.may_start && (is_alone || may_overlap);
        self.plan.commands.extend(starts.then(|| set_desired(old, TaskState::Running)));
        starts
    }

    fn create(&mut self, key: SlotKey, max_state: TaskState) {
        let desired = if self.plan.may_start(self.state, self.service) { max_state } else { TaskState::Ready };
        let task = new_task_in_state(self.state, self.service, key, self.ids, self.now, desired);
        self.plan.commands.push(create(self.service, task).share_spec_with(self.plan.commands.last()));
    }

    /// Advances a replacement whose new task already exists. The old tasks stop once the new task is serving or, with
    /// stop-first order, is ready to start.
    fn continue_replacement(&mut self, slot: &Slot<'_>, current: &Task, old: &[&Task], blocking: &BTreeSet<TaskId>) {
        let is_spare = |old: &&Task| {
            let same = old.spec_version == current.spec_version && !is_terminated(old);
            same && !must_evict(self.state, self.service, old)
        };
        // Abandon a rebalancing move if the new task cannot be scheduled or fails, and keep the old task.
        if old.iter().any(is_spare) && (current.node.is_none() || slot.is_failing) {
            let (service, expected_version) = (self.service.id, self.service.meta.version);
            self.plan.commands.push(Command::SetRebalance { service, on: false, expected_version });
            self.plan.commands.push(shut_down(current));
            return;
        }
        let starts_first = old.iter().any(|old| self.starts_first(old));
        let waits = current.desired < TaskState::Running;
        // A task that is ready does not start while its update is paused.
        let is_paused = self.service.update.as_ref().is_some_and(|update| update.state.is_paused());
        let is_update = old.iter().any(|old| old.spec_version != current.spec_version);
        let may_start = self.may_start && !(is_paused && is_update);
        if waits && starts_first && may_start && !self.must_wait_for_stop(slot) {
            self.plan.commands.push(set_desired(current, TaskState::Running));
        }
        // An unschedulable task counts as prepared, because the old task may hold the resources that it needs.
        let prepared = current.status.state >= TaskState::Ready || current.node.is_none();
        let failed = slot.is_failing || current.status.state == TaskState::Orphaned;
        // A task that must leave its node is stopped even if its replacement cannot be scheduled.
        let unschedulable = current.node.is_none()
            && !slot.is_displaced
            && old.iter().all(|old| old.spec_version == current.spec_version);
        let is_stopped = current.intent.stopped && current.status.state >= TaskState::Ready;
        let serves = current.status.is_serving() || is_complete(current) || is_stopped || unschedulable;
        // With `failure_action: continue`, old tasks are stopped even if the new task has failed.
        let stops_despite_failure = failed && update::continues_on_failure(self.service);
        // With stop-first, do not stop an old task until its replacement can start.
        let stops_first = waits && !starts_first && may_start && prepared && !failed;
        let stops_old = stops_despite_failure || stops_first || !waits && serves;
        // Start-first falls back to stop-first if only the old task is in the way.
        let is_in_the_way = |old: &Task| may_start && blocking.contains(&old.id);
        let over = old
            .iter()
            .filter(|task| stops_old || is_in_the_way(task) || is_terminated(task))
            .map(|task| shut_down(task));
        self.plan.commands.extend(over);
        reconcile_task(self.state, self.service, current, self.now, self.ids, self.plan);
    }
}

/// Returns whether the task has completed successfully.
pub fn is_complete(task: &Task) -> bool {
    task.status.state == TaskState::Complete
}
