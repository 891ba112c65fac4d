//! Reconciles Swarm-style services: chooses the revision that each slot should run (ADR 83).
//!
//! A running update gives slots to the candidate, a few at a time. Every other slot that needs a new task gets one of
//! the serving revision, or of the later one that has written its volume, so pausing an update never stops healing.
//! [`super::healing`] makes the exceptions while the serving revision works nowhere.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Mount, Service, SlotKey, Task, TaskId, TaskState, Timestamp};

use super::budget::Budget;
use super::dependencies::{self, DependencyStatus};
use super::healing::{self, Healing, Owner};
use super::replace::Replacer;
use super::slots::{self, Slot};
use super::task::{has_failed_before, has_started_writer, is_available, last_writer, may_run, new_task, shut_down};
use super::update::{self, Turns};
use super::{Plan, open_slots, ordered, progress, separation};
use crate::scheduler;
use crate::state::{IdSource, State};

/// How long a candidate's task may wait for a node before the serving revision fills its empty slot.
const PLACEMENT_GRACE: Duration = Duration::from_secs(2);
/// How long the update of an idle service waits for the serving revision to start.
const WAKE_GRACE: Duration = Duration::from_secs(60);
/// How long the other tasks of a failed release get to start on their volumes.
const START_GRACE: Duration = Duration::from_secs(60);

/// Reconciles the replicas of one service.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let mut slots = slots::replicas(state, service, plan);
    slots.truncate(ordered::admitted(state, service, &slots));
    healing::mark_unreachable(state, service, &mut slots);

    let is_kept_apart = state.is_kept_apart(service);
    if is_kept_apart {
        separation::mark(state, service, &mut slots, plan);
    }

    // With an order or anti-affinity, slots depend on each other, so each pass visits all of them.
    let dependencies = dependencies::check_start(state, service);
    if dependencies.is_met() && !service.spec.ordered && !is_kept_apart {
        plan.open_slots = Some(open_slots::select(service, &slots, now, plan.limits));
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
    let planned = plan.commands.len();
    // If the update's status has changed, the next round reconciles the slots.
    let Some(turns) = update::advance(state, service, slots, dependencies, now, plan) else { return };
    let Some(healing) = healing::choose(state, service, slots, now, plan) else { return };
    let misfit = exclusive_misfit(state, service, slots, now);

    let serving = service.without_candidate();
    let awaits_proof = update::awaits_proof(state, service, now, plan);
    let is_unstable = |slot: &&Slot<'_>| {
        slot.is_available && slot.old.is_empty() && (awaits_proof || update::is_broken(service, slot, now, plan))
    };
    let budget = Budget::new(service, slots).with_unstable(slots.iter().filter(is_unstable).map(|slot| slot.key));
    let reserve = service.as_reserve();
    let mut rollout = Rollout {
        reserve: reserve.as_ref(),
        healing,
        service,
        serving: serving.as_ref(),
        was_stopped: was_stopped(state, service, now, plan),
        shared_writer: shared_writer(state, service),
        only_slot: only_serving_slot(state, service, slots),
        turns: if misfit.is_some() { Turns::NONE } else { turns },
        may_start: dependencies.is_met(),
        replacer: Replacer { state, budget, in_the_way: tasks_in_the_way(state, slots), now, ids, plan },
    };

    // Ordered replicas that are down come back upwards, as they first started, because each may need the previous one.
    let (mut available, mut unavailable): (Vec<_>, Vec<_>) = slots.iter().partition(|slot| slot.is_available);
    // A broken replica needs a turn more than one that waits for its node.
    unavailable.sort_by_key(|slot| !update::needs_repair(service, slot));
    if update::goes_downwards(service) {
        available.reverse();
    }

    let mut queue = [unavailable, available].concat();
    // A failed release has written these volumes already, and its tasks may serve only between their crashes.
    if awaits_proof {
        queue.sort_by_key(|slot| slot.live().all(|task| task.spec_version <= service.serving_version()));
    }

    for slot in queue {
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
    /// The serving revision, if `service` is a candidate.
    serving: Option<&'a Service>,
    /// See [`was_stopped`].
    was_stopped: bool,
    /// See [`shared_writer`].
    shared_writer: Option<&'a Task>,
    reserve: Option<&'a Service>,
    healing: Healing,
    /// The slot of a serving revision that must not run twice.
    only_slot: Option<SlotKey>,
    turns: Turns,
    /// Whether the dependencies of `service` are met.
    may_start: bool,
    replacer: Replacer<'a>,
}

impl<'a> Rollout<'a> {
    fn reconcile(&mut self, slot: &Slot<'_>) {
        let service = self.service;
        if let Some(task) = self.stuck_task(slot) {
            // Only its last report shows whether it has reached the volume after all.
            return self.replacer.plan.commands.extend(task.is_live().then(|| shut_down(task)));
        }

        match (self.healing.get(&slot.key), self.reserve) {
            (Some(Owner::Leftover), _) if is_left_to_its_node(slot) => return,
            (Some(Owner::Candidate), _) if self.may_start => return self.replacer.converge(service, slot),
            (Some(Owner::Reserve), Some(reserve)) if self.has_room_for(reserve, slot) => {
                return self.converge_on(reserve, slot);
            }
            _ => {}
        }

        let is_working = slot.is_available && !slot.is_evicted;
        match self.fallback(slot) {
            Some(serving) if self.is_updated(slot) => match self.incumbent(serving, slot) {
                Some(task) => self.replacer.heal_incumbent(serving, task),
                None if self.fits_only(serving, slot) => self.replacer.fall_back(serving, slot),
                None if let Some(task) = overtaken(serving, slot) => self.replacer.plan.commands.push(shut_down(task)),
                None => self.replacer.converge(service, slot),
            },
            Some(_) if is_working && slot.live().count() == 1 && !slot.is_separating => {}
            Some(serving) => match self.leftover(serving, slot).filter(|_| is_working && !slot.is_separating) {
                Some(kept) => {
                    let others = slot.live().filter(|task| task.id != kept.id);
                    self.replacer.plan.commands.extend(others.map(shut_down));
                }
                None => self.converge_on(serving, slot),
            },
            None if slot.is_outdated(service) && !self.turns.take(self.service, slot) && is_working => {
                self.replacer.keep_one_old(slot);
            }
            None => self.replacer.converge(service, slot),
        }
    }

    /// Returns the task of a failed release that does not get as far as the slot's volume, as with an init step that
    /// fails or hangs. It keeps an earlier revision out for as long as it may run.
    fn stuck_task<'t>(&mut self, slot: &Slot<'t>) -> Option<&'t Task> {
        let Replacer { state, now, .. } = self.replacer;
        let serving = self.serving.filter(|it| it.spec.has_exclusive_volume() && self.service.is_paused())?;

        let mut later = slot.tasks.iter().copied().filter(|it| it.spec_version > serving.spec_version && may_run(it));
        let task = later.find(|task| !has_started_writer(task) && !is_starting(task, now, self.replacer.plan))?;

        let others = slot.tasks.iter().copied().filter(|other| other.id != task.id).collect();
        let revision = self.fallback(&Slot::new(state, self.service, slot.key, others))?;
        let has_begun = task.is_live() || task.status.state >= TaskState::Starting;
        (has_begun && revision.spec_version < task.spec_version).then_some(task)
    }

    /// Returns the earlier revision that has the slot unless an update gives it to the candidate. A revision may be
    /// unable to read, or may damage, what a later one has written.
    fn fallback(&self, slot: &Slot<'_>) -> Option<&'a Service> {
        let (service, serving) = (self.service, self.serving?);
        let is_compatible = |version: &u64| match *version == service.spec_version {
            true => service.keeps_writers(),
            false => *version <= serving.spec_version,
        };

        let own = last_writer(&serving.spec, slot.tasks.iter().copied());
        let shared = self.shared_writer.filter(|other| own.is_none_or(|own| own.node == other.node));
        let writer = shared.or(own).map(|task| task.spec_version);
        let revision = match writer.filter(|version| !is_compatible(version)) {
            Some(later) => self.reserve.filter(|reserve| reserve.spec_version == later)?,
            None if self.only_slot.is_some_and(|only| only != slot.key) => return None,
            None => serving,
        };

        let has_slot = slot.live().any(|task| task.spec_version == revision.spec_version);
        (has_slot || !self.was_stopped).then_some(revision)
    }

    /// Returns the oldest task that answers requests, if the slot has none of the `serving` revision. It stays when its
    /// replacement is given up.
    fn leftover<'t>(&self, serving: &Service, slot: &Slot<'t>) -> Option<&'t Task> {
        let answers = |task: &&Task| {
            is_available(self.replacer.state, task) && !self.service.withholds_requests(task.spec_version)
        };
        let oldest = slot.live().filter(answers).min_by_key(|task| task.meta.created_at);
        oldest.filter(|_| slot.live().all(|task| task.spec_version != serving.spec_version))
    }

    /// Brings the slot to a `revision` other than the newest.
    fn converge_on(&mut self, revision: &Service, slot: &Slot<'_>) {
        let mut own = Slot::new(self.replacer.state, revision, slot.key, slot.tasks.clone());
        own.is_available = slot.is_available;
        if slot.is_separating {
            own.separate();
        }
        self.replacer.converge(revision, &own);
    }

    /// Returns whether the `reserve` may run in the slot. One that must not run twice has only the first.
    fn has_room_for(&self, reserve: &Service, slot: &Slot<'_>) -> bool {
        let mut slots = self.healing.iter().filter(|(_, owner)| **owner == Owner::Reserve);
        !reserve.spec.has_exclusive_container() || slots.next().is_some_and(|(first, _)| *first == slot.key)
    }

    /// Returns whether the slot belongs to the candidate, and gives it a turn in the update if one is free.
    fn is_updated(&mut self, slot: &Slot<'_>) -> bool {
        // Until its dependencies are met, the candidate is only prepared, next to tasks that work.
        let is_working = slot.is_available && !slot.is_evicted;
        if update::running(self.service).is_none() || !self.may_start && !is_working || self.is_waking(slot) {
            return false;
        }

        if slot.is_outdated(self.service) {
            return !slot.is_evicted && (self.turns.take(self.service, slot) || slot.tasks.is_empty());
        }
        let is_stuck = |task: &Task| task.node.is_none() || task.failed_attempts > 0 && !task.status.is_serving();
        !(slot.is_evicted && slot.current.is_some_and(is_stuck))
    }

    /// Returns whether the serving revision starts first, so that the requests of an idle service do not depend on a
    /// candidate that may never work.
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

    /// Returns whether the slot has nothing but a task of the candidate that fits on no node, while a task of `serving`
    /// would fit.
    fn fits_only(&mut self, serving: &Service, slot: &Slot<'_>) -> bool {
        let Replacer { state, now, .. } = self.replacer;
        let is_empty = slot.old.is_empty() && !slot.has_stopping_task;
        let Some(unplaced) = slot.current.filter(|task| is_empty && task.node.is_none()) else { return false };

        self.replacer.plan.has_elapsed(unplaced.meta.created_at, PLACEMENT_GRACE, now)
            && scheduler::check_fit(state, unplaced, &[]).is_err()
            && check_next_fit(state, serving, slot, now).is_ok()
    }

    /// Returns the task that has to keep the slot running, because the candidate's task fits on no node, is still
    /// starting, or was lost before it could take over.
    fn incumbent<'t>(&self, serving: &Service, slot: &Slot<'t>) -> Option<&'t Task> {
        let current = slot.current?;
        let old = slot.old.first().copied().filter(|old| old.spec_version == serving.spec_version)?;

        let is_unplaced = current.node.is_none() && !self.replacer.in_the_way.contains(&old.id);
        let is_awaited = !slot.is_failing || update::tolerated_task(self.service, slot).is_some();
        let is_starting = may_run(current) && !slot.is_available && is_awaited;
        let is_lost = |task: &Task| task.desired == TaskState::Running && task.status.state == TaskState::Orphaned;
        (is_unplaced || is_starting && !may_run(old) || is_lost(current) && is_lost(old)).then_some(old)
    }
}

/// Returns whether earlier revisions get only the slots that they have, because the service was scaled to zero to keep
/// the versions apart. That ends if the candidate fails before it has written a volume.
fn was_stopped(state: &State, service: &Service, now: Timestamp, plan: &mut Plan) -> bool {
    let (Some(serving), Some(update)) = (service.serving(), &service.update) else { return false };
    let has_data = serving.spec.has_exclusive_volume() && !service.keeps_writers();
    // Scaling during an update also changes the serving revision's count.
    let is_from_zero =
        serving.spec.mode.slots() == Some(0) || has_data && update.repair.from_zero && !service.wakes_on_request();

    let mut own = state.tasks_of(service.id).filter(|task| task.spec_version == service.spec_version);
    let writes = |task: &Task| has_started_writer(task) || is_starting(task, now, plan);
    is_from_zero && (update::running(service).is_some() || has_data && own.any(writes))
}

/// Returns whether the task is in its first attempt to start, and still has time.
fn is_starting(task: &Task, now: Timestamp, plan: &mut Plan) -> bool {
    let is_first_attempt = task.is_live() && may_run(task) && !has_failed_before(task);
    is_first_attempt && !plan.has_elapsed(task.meta.created_at, START_GRACE, now)
}

/// Returns the last writer of a volume that all replicas on a node share, once the serving revision has left it. A new
/// slot may get that node.
fn shared_writer<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let serving = service.serving().filter(|serving| serving.spec.has_exclusive_volume())?;
    let is_shared = serving.spec.mounts().filter_map(Mount::exclusive_volume).any(|name| !model::depends_on_slot(name));
    if !is_shared || service.spec.mode.is_global() || state.replicas_of(service, serving.spec_version).next().is_some()
    {
        return None;
    }

    // After a rollback, the history still has tasks of later revisions.
    let writers = state.tasks_of(service.id).filter(|task| has_started_writer(task));
    writers.max_by_key(|task| (task.meta.created_at, task.id)).filter(|task| task.spec_version > serving.spec_version)
}

/// Returns the candidate's waiting task if the slot has been healed with a newer one. It must be created again, because
/// [`last_writer`] relies on tasks starting on a volume in the order of their creation.
fn overtaken<'t>(serving: &Service, slot: &Slot<'t>) -> Option<&'t Task> {
    let waiting = slot.current.filter(|task| !may_run(task) && serving.spec.has_exclusive_volume())?;
    slot.old.iter().any(|old| old.meta.created_at > waiting.meta.created_at).then_some(waiting)
}

/// Returns whether the slot has only one task, which its node may still restart.
fn is_left_to_its_node(slot: &Slot<'_>) -> bool {
    slot.live().count() == 1 && slot.live().all(may_run) && !slot.is_evicted && !slot.is_separating
}

/// Returns the one slot in which a serving singleton, or a revision with a fixed name or address, may run. Its
/// candidate may have more replicas.
fn only_serving_slot(state: &State, service: &Service, slots: &[Slot<'_>]) -> Option<SlotKey> {
    let serving = service.serving().filter(|serving| serving.spec.has_exclusive_container())?;
    let own = state.tasks_of(service.id).filter(|task| task.spec_version == serving.spec_version);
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
