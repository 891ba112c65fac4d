//! Brings one slot to one revision. Updates, rollbacks, drains, rebalancing and healing all take these steps.

use std::collections::BTreeSet;

use model::{Service, SlotKey, Task, TaskId, TaskState, Timestamp, UpdateOrder};

use super::budget::Budget;
use super::restart::retry_delay;
use super::slots::Slot;
use super::task::{
    create, is_available, is_complete, is_running_migration, may_run, must_evict, new_task, reconcile_task,
    set_desired, shut_down,
};
use super::{Plan, update};
use crate::state::{Command, IdSource, State};

/// Creates, starts and stops the tasks in the slots of one service.
pub struct Replacer<'a> {
    pub state: &'a State,
    pub budget: Budget<'a>,
    /// The old tasks whose replacements fit on a node only after they have stopped.
    pub in_the_way: BTreeSet<TaskId>,
    pub now: Timestamp,
    pub ids: &'a mut IdSource,
    pub plan: &'a mut Plan,
}

impl Replacer<'_> {
    /// Plans the next step towards one running task of `target`, the revision for which `slot` was classified.
    pub fn converge(&mut self, target: &Service, slot: &Slot<'_>) {
        match (slot.current, self.keep_one_old(slot)) {
            (None, old) if target.spec.has_exclusive_container() => self.replace_exclusive(target, slot, old),
            (None, old) => {
                let may_start = old.is_none() && !must_wait_for_stop(target, slot);
                self.create(target, slot.key, may_start);
            }
            (Some(current), None) => self.heal(target, current),
            (Some(current), Some(old)) => self.hand_over(target, slot, current, old),
        }
    }

    /// Starts a task of `target` when it may start, and replaces it when it has failed.
    pub fn heal(&mut self, target: &Service, task: &Task) {
        reconcile_task(self.state, target, task, self.now, self.ids, self.plan);
    }

    /// Heals a task of the `stable` revision next to the target's task, which does not serve yet.
    pub fn heal_incumbent(&mut self, stable: &Service, task: &Task) {
        let is_prepared = task.desired == TaskState::Ready && !task.status.state.is_terminal();
        if is_prepared && stable.active_config().order == UpdateOrder::StartFirst {
            return self.plan.commands.push(set_desired(task, TaskState::Running));
        }
        self.heal(stable, task);
    }

    /// Gives a slot back to the `stable` revision. The target's task goes, because it may already be allowed to
    /// start, and its next one waits for the hand-over.
    pub fn fall_back(&mut self, stable: &Service, slot: &Slot<'_>) {
        self.plan.commands.extend(slot.live().map(shut_down));
        self.create(stable, slot.key, true);
    }

    /// Returns the most useful of the slot's old tasks, and stops any other that an interrupted update has left.
    pub fn keep_one_old<'t>(&mut self, slot: &Slot<'t>) -> Option<&'t Task> {
        let usefulness = |task: &&Task| {
            let stable = self.state.services.get(&task.service).map(Service::stable_version);
            (is_available(self.state, task), may_run(task), stable == Some(task.spec_version))
        };
        let best = slot.old.iter().copied().max_by_key(usefulness)?;
        let others = slot.old.iter().filter(|task| task.id != best.id);
        self.plan.commands.extend(others.map(|task| shut_down(task)));
        Some(best)
    }

    fn create(&mut self, target: &Service, key: SlotKey, may_start: bool) {
        let limit = if may_start { TaskState::Running } else { TaskState::Ready };
        let task = new_task(self.state, target, key, self.ids, self.now, limit, self.plan);
        self.plan.commands.push(create(target, task));
    }

    /// Empties the slot, and only then creates its next task. Such a service has one replica, so there is no budget.
    fn replace_exclusive(&mut self, target: &Service, slot: &Slot<'_>, old: Option<&Task>) {
        match old {
            Some(old) if !may_run(old) || slot.is_evicted || self.may_take_over(target, slot, old) => {
                self.plan.commands.push(shut_down(old));
            }
            None if !slot.has_stopping_task => self.create(target, slot.key, true),
            Some(_) | None => {}
        }
    }

    /// Returns whether a task of `target` may start in place of `old`.
    fn may_take_over(&mut self, target: &Service, slot: &Slot<'_>, old: &Task) -> bool {
        let is_paused = target.is_paused() && slot.is_available && !slot.is_evicted;
        let is_held = is_paused || is_running_migration(self.state, target, old);
        self.plan.may_start(self.state, target) && !(is_held && old.spec_version != target.spec_version)
    }

    /// Advances a replacement whose new task exists.
    fn hand_over(&mut self, target: &Service, slot: &Slot<'_>, current: &Task, old: &Task) {
        // The slot is being rebalanced, or its drain was undone. The old task can stay if the move does not work.
        let is_optional = old.spec_version == target.spec_version
            && may_run(old)
            && !slot.is_separating
            && !must_evict(self.state, target, old);
        let waits = current.desired < TaskState::Running;
        if is_optional && (waits || current.node.is_none() || slot.is_failing) {
            let end = Command::SetRebalance { service: target.id, on: false, expected_version: target.meta.version };
            return self.plan.commands.extend([end, shut_down(current)]);
        }

        let may_start = self.may_take_over(target, slot, old);
        let starts_first = target.active_config().order == UpdateOrder::StartFirst && !may_inherit(current, old);
        if waits && starts_first && may_start {
            self.plan.commands.push(set_desired(current, TaskState::Running));
        }

        // A task that should be running may still wait on its node for the old one to release a volume.
        let is_prepared = current.status.state == TaskState::Ready && !starts_first && !is_optional;
        let is_given_up = slot.is_failing && old.spec_version != target.spec_version && update::is_forced(target);
        let should_stop = may_start && (is_prepared || is_given_up || self.in_the_way.contains(&old.id))
            || slot.is_evicted && current.node.is_none();

        let is_proven =
            is_available(self.state, current) && !update::is_on_probation(target, slot, self.now, self.plan);
        let is_replaced = is_proven || is_complete(target, current);
        if is_replaced || !may_run(old) || should_stop && !slot.is_available {
            self.plan.commands.push(shut_down(old));
        } else if should_stop && self.budget.has_room() || slot.is_evicted && self.is_overdue(target, current) {
            self.budget.spend(slot.key, self.now);
            self.plan.commands.push(shut_down(old));
        }
        self.heal(target, current);
    }

    /// Returns whether a task that must leave its node has waited long enough for `replacement` and for the budget.
    fn is_overdue(&mut self, target: &Service, replacement: &Task) -> bool {
        /// Bounds the sum. So many retries take days.
        const MAX_ATTEMPTS: u32 = 1000;

        let earlier_attempts = (0..replacement.failed_attempts.min(MAX_ATTEMPTS)).map(retry_delay).sum();
        let left = target.active_config().progress_deadline.saturating_sub(earlier_attempts);

        // Creation times never decrease, so they stay in the future after a leader whose clock was ahead.
        let created = replacement.meta.created_at.min(replacement.meta.updated_at);
        // A deployer controls the progress of its replicas, so they share one deadline.
        let progress = self.budget.last_progress(self.now).filter(|_| target.confined_to().is_none());
        let since = super::latest(progress.into_iter().chain([created]), self.now);
        self.plan.has_elapsed(since, left, self.now)
    }
}

/// Returns whether `next` adds a volume that its node may fill from an anonymous one of `old`. The copy needs the old
/// task to stop, even if the service's volumes are shared.
fn may_inherit(next: &Task, old: &Task) -> bool {
    let is_new = |name: &str| old.spec.mounts().all(|mount| mount.writable_volume() != Some(name));
    old.status.has_anonymous_volume && next.spec.mounts().filter_map(model::Mount::writable_volume).any(is_new)
}

fn must_wait_for_stop(target: &Service, slot: &Slot<'_>) -> bool {
    slot.has_stopping_task && target.active_config().order == UpdateOrder::StopFirst
}
