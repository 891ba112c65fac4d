//! Reconciles Swarm-style services: chooses the revision that each slot should run.
//!
//! [`Rollout::revision_for`] makes that choice. A paused rollout keeps healing, and never retries its target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{Service, SlotKey, Task, TaskId, TaskState, Timestamp};

use super::budget::Budget;
use super::dependencies::{self, DependencyStatus};
use super::replace::Replacer;
use super::slots::{self, Slot};
use super::task::{is_available, may_run, new_task, shut_down};
use super::update::{self, Turns};
use super::{Plan, next_slots, ordered, progress, separation};
use crate::scheduling::scheduler;
use crate::state::{IdSource, State};

/// How long a task of the target may wait for a node before the stable revision fills its empty slot.
const PLACEMENT_GRACE: Duration = Duration::from_secs(2);
/// How long the update of an idle service waits for the stable revision to start.
const WAKE_GRACE: Duration = Duration::from_secs(60);

/// Reconciles the replicas of one service.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let mut slots = slots::replicas(state, service, plan);
    slots.truncate(ordered::admitted(state, service, &slots));

    let is_kept_apart = state.is_kept_apart(service);
    if is_kept_apart {
        separation::mark(state, service, &mut slots, plan);
    }

    // With an order or anti-affinity, slots depend on each other, so each pass visits all of them.
    let dependencies = dependencies::check_start(state, service);
    if dependencies.is_met() && !service.spec.ordered && !is_kept_apart {
        plan.open_slots = Some(next_slots::select(service, &slots, now, plan.limits));
    }
    reconcile_slots(state, service, &slots, &dependencies, now, ids, plan);
}

/// Advances the service's update, and reconciles `slots` until the plan is full.
pub fn reconcile_slots(
    state: &State,
    service: &Service,
    slots: &[Slot<'_>],
    dependencies: &DependencyStatus,
    now: Timestamp,
    ids: &mut IdSource,
    plan: &mut Plan,
) {
    // Nothing may start on the storage between its check and the rollback.
    if update::is_irreversible(service) && update::is_failing(state, service) {
        return;
    }

    let planned = plan.commands.len();
    // If the update's status has changed, the next round reconciles the slots.
    let Some(turns) = update::advance(state, service, slots, dependencies, now, plan) else { return };
    let misfit = exclusive_misfit(state, service, slots, now);

    let usable = service.revisions.iter().filter(|it| service.may_run_revision(it.spec_version));
    let earlier = BTreeMap::from_iter(usable.map(|it| (it.spec_version, service.with_only(it))));

    let awaits_proof = update::awaits_proof(state, service, now, plan);
    let is_unstable = |slot: &&Slot<'_>| {
        slot.is_available && slot.old.is_empty() && (awaits_proof || update::is_broken(service, slot, now, plan))
    };
    let budget = Budget::new(service, slots).with_unstable(slots.iter().filter(is_unstable).map(|slot| slot.key));
    let mut rollout = Rollout {
        service,
        earlier: &earlier,
        only_slot: only_stable_slot(state, service, slots),
        turns: if misfit.is_some() || service.changes_only_traffic() { Turns::NONE } else { turns },
        may_start: dependencies.is_met(),
        replacer: Replacer { state, budget, in_the_way: tasks_in_the_way(state, slots), now, ids, plan },
    };

    // Ordered replicas that are down come back upwards, as they first started, because each may need the previous one.
    let (mut available, unavailable): (Vec<_>, Vec<_>) = slots.iter().partition(|slot| slot.is_available);
    if update::goes_downwards(service) {
        available.reverse();
    }

    for slot in unavailable.into_iter().chain(available) {
        if rollout.replacer.plan.is_full() {
            return;
        }
        rollout.reconcile(slot);
    }

    if plan.commands.len() == planned {
        progress::check(state, service, slots, misfit, now, plan);
    }
}

struct Rollout<'a> {
    service: &'a Service,
    /// The service with each revision that may get new tasks, except for the target.
    earlier: &'a BTreeMap<u64, Service>,
    /// The slot of a stable revision that must not run twice.
    only_slot: Option<SlotKey>,
    turns: Turns,
    /// Whether the needs of the target are met.
    may_start: bool,
    replacer: Replacer<'a>,
}

/// The revision that a slot should run.
enum Choice<'a, 't> {
    Target,
    /// The stable revision, or one that has started on the slot's storage.
    Earlier(&'a Service),
    /// That of this task, which works.
    Working(&'t Task),
}

impl<'a> Rollout<'a> {
    fn reconcile(&mut self, slot: &Slot<'_>) {
        let service = self.service;
        match (self.revision_for(slot), self.fallback(slot)) {
            (Choice::Target, Some(earlier)) => match self.incumbent(earlier, slot) {
                Some(task) => self.replacer.heal_incumbent(earlier, task),
                None if self.fits_only(earlier, slot) => self.replacer.fall_back(earlier, slot),
                None => self.replacer.converge(service, slot),
            },
            (Choice::Target, None) => self.replacer.converge(service, slot),
            (Choice::Earlier(revision), _) => self.converge_on(revision, slot),
            (Choice::Working(kept), _) => {
                self.replacer.plan.commands.extend(slot.live().filter(|task| task.id != kept.id).map(shut_down));
            }
        }
    }

    /// Chooses the revision of a slot. The first match wins.
    fn revision_for<'t>(&mut self, slot: &Slot<'t>) -> Choice<'a, 't> {
        if self.has_turn(slot) {
            return Choice::Target;
        }

        let fallback = self.fallback(slot);
        let is_tied = self.service.started_on(slot.key).is_some();
        let own = fallback.unwrap_or(self.service).spec_version;
        match (self.working_task(slot, own).filter(|_| !is_tied), fallback) {
            (Some(task), _) => Choice::Working(task),
            (None, Some(earlier)) => Choice::Earlier(earlier),
            (None, None) => Choice::Target,
        }
    }

    /// Returns whether the rollout gives the slot to the target now, and takes a turn for it if one is free.
    fn has_turn(&mut self, slot: &Slot<'_>) -> bool {
        let service = self.service;
        if !service.has_new_target() {
            return !slot.is_outdated(service) || self.turns.take(slot);
        }
        let Some(update) = update::running(service) else { return false };
        if service.changes_only_traffic() || self.is_waking(slot) {
            return false;
        }

        // An added replica starts with the target, also if that has to wait.
        let was_emptied =
            |task: &&Task| task.desired == TaskState::Shutdown && task.meta.updated_at >= update.started_at;
        if slot.old.is_empty() && !self.may_start {
            return !slot.tasks.iter().any(was_emptied);
        }
        if slot.live().next().is_none() {
            return true;
        }

        // Until its needs are met, the target is only prepared, next to tasks that work.
        if !self.may_start && (!slot.is_available || slot.is_evicted) {
            return false;
        }
        if slot.is_outdated(service) {
            return !slot.is_evicted && self.turns.take(slot);
        }
        let is_stuck = |task: &Task| task.node.is_none() || task.failed_attempts > 0 && !task.status.is_serving();
        !(slot.is_evicted && slot.current.is_some_and(is_stuck))
    }

    /// Returns the revision that the slot's new tasks have outside its turn, unless that is the target.
    fn fallback(&self, slot: &Slot<'_>) -> Option<&'a Service> {
        let has_room = self.only_slot.is_none_or(|only| only == slot.key);
        let stable = has_room.then(|| self.service.stable_version());
        // A replica that is added may get the same files as one that a later revision has had.
        let shares_files = slot.tasks.is_empty()
            && !self.service.spec.mode.is_global()
            && self.service.spec.exclusive_storage().any(|name| !model::depends_on_slot(name));
        let of_others = self.service.started_on.values().filter(|_| shares_files).map(|it| it.spec_version);
        self.earlier.get(&self.service.started_on(slot.key).or_else(|| of_others.max()).or(stable)?)
    }

    /// Returns a task that works and may stay, unless the slot is already returning to its `own` revision.
    fn working_task<'t>(&self, slot: &Slot<'t>, own: u64) -> Option<&'t Task> {
        let oldest =
            slot.live().filter(|task| is_available(self.replacer.state, task)).min_by_key(|it| it.meta.created_at);
        let is_returning = slot.live().count() > 1 && slot.live().any(|task| task.spec_version == own);
        oldest.filter(|_| !slot.is_evicted && !slot.is_separating && !is_returning)
    }

    /// Brings the slot to a `revision` other than the target.
    fn converge_on(&mut self, revision: &Service, slot: &Slot<'_>) {
        let mut own = Slot::new(self.replacer.state, revision, slot.key, slot.tasks.clone());
        if slot.is_separating {
            own.separate();
        }
        self.replacer.converge(revision, &own);
    }

    /// Returns whether the stable revision starts first, so that the requests of an idle service do not depend on a
    /// target that may never work.
    fn is_waking(&mut self, slot: &Slot<'_>) -> bool {
        let service = self.service;
        let Some(update) = update::running(service).filter(|_| service.wakes_on_request()) else { return false };
        let is_first_start = |task: &Task| task.failed_attempts == 0 && task.meta.created_at >= update.started_at;

        !slot.is_available
            && service.spec.mode.slots() == Some(1)
            && slot.tasks.iter().all(|task| task.spec_version != service.spec_version)
            && slot.live().all(is_first_start)
            && !self.replacer.plan.has_elapsed(update.started_at, WAKE_GRACE, self.replacer.now)
    }

    /// Returns whether the slot has nothing but a task of the target that fits on no node, while a task of `stable`
    /// would fit.
    fn fits_only(&mut self, stable: &Service, slot: &Slot<'_>) -> bool {
        let Replacer { state, now, .. } = self.replacer;
        let is_empty = slot.old.is_empty() && !slot.has_stopping_task;
        let Some(unplaced) = slot.current.filter(|task| is_empty && task.node.is_none()) else { return false };

        self.replacer.plan.has_elapsed(unplaced.meta.created_at, PLACEMENT_GRACE, now)
            && scheduler::check_fit(state, unplaced, &[]).is_err()
            && check_next_fit(state, stable, slot, now).is_ok()
    }

    /// Returns the task that has to keep the slot running, because the target's task fits on no node, is still
    /// starting, or was lost before it could take over.
    fn incumbent<'t>(&self, stable: &Service, slot: &Slot<'t>) -> Option<&'t Task> {
        let current = slot.current?;
        let old = slot.old.first().copied().filter(|old| old.spec_version == stable.spec_version)?;

        let is_unplaced = current.node.is_none() && !self.replacer.in_the_way.contains(&old.id);
        let is_awaited = !slot.is_failing || update::tolerated_task(self.service, slot).is_some();
        let is_starting = may_run(current) && !slot.is_available && is_awaited;
        let is_lost = |task: &Task| task.desired == TaskState::Running && task.status.state == TaskState::Orphaned;
        (is_unplaced || is_starting && !may_run(old) || is_lost(current) && is_lost(old)).then_some(old)
    }
}

/// Returns the one slot in which a stable singleton, or a revision with a fixed name or address, may run. Its
/// target may have more replicas.
fn only_stable_slot(state: &State, service: &Service, slots: &[Slot<'_>]) -> Option<SlotKey> {
    let stable = service.earlier_stable().filter(|stable| stable.spec.has_exclusive_container())?;
    let own = state.tasks_of(service.id).filter(|task| task.spec_version == stable.spec_version);
    own.max_by_key(|task| task.meta.created_at).map(Task::slot_key).or(slots.first().map(|slot| slot.key))
}

/// Returns the old tasks whose replacements fit on no node until they stop, but would fit then.
fn tasks_in_the_way(state: &State, slots: &[Slot<'_>]) -> BTreeSet<TaskId> {
    let pairs = slots.iter().filter(|slot| !slot.has_stopping_task).filter_map(|slot| {
        let new = slot.live().find(|task| task.node.is_none())?;
        Some((new, slot.live().find(|task| task.node.is_some())?))
    });
    scheduler::blocking_predecessors(state, &Vec::from_iter(pairs))
}

/// Returns why the next task of a service would fit on no node, if that task cannot be created before the old one has
/// stopped. Other services find this out by creating the task.
fn exclusive_misfit(state: &State, service: &Service, slots: &[Slot<'_>], now: Timestamp) -> Option<String> {
    update::running(service).filter(|_| service.spec.has_exclusive_container())?;
    let slot = slots.iter().find(|slot| slot.is_outdated(service))?;
    check_next_fit(state, service, slot, now).err()
}

/// Checks that a new task of `service` would fit on a node in place of the slot's tasks.
fn check_next_fit(state: &State, service: &Service, slot: &Slot<'_>, now: Timestamp) -> Result<(), String> {
    let next = new_task(state, service, slot.key, &mut IdSource::new(0), now, TaskState::Ready, &mut Plan::default());
    scheduler::check_fit(state, &next, &slot.tasks)
}
