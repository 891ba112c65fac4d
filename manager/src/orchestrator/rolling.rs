//! Reconciles Swarm-style services, whose tasks are replaced by rolling updates and kept as task history.

use std::collections::BTreeMap;

use model::{Place, Service, Task, TaskState, Timestamp, UpdateOrder};

use super::task::{create, is_over, is_unfit, keep, new_task, remove, set_desired, shut_down};
use super::update::{self, Allowed};
use super::wanted::Wanted;
use super::{Plan, dependencies};
use crate::state::{Command, IdSource, State};

/// A service slot and the tasks that currently occupy it.
pub struct Seat<'a> {
    pub place: Place,
    /// The newest live task that matches the service's spec and placement.
    pub current: Option<&'a Task>,
    /// Whether `current` has failed.
    pub is_down: bool,
    /// The other live tasks, which `current` is to replace.
    pub old: Vec<&'a Task>,
    /// Whether a task in this slot is still shutting down.
    pub ends: bool,
}

impl Seat<'_> {
    /// Returns whether the slot still runs an old spec version and is waiting for its turn in an update.
    pub fn is_behind(&self, service: &Service) -> bool {
        self.current.is_none() && self.old.iter().any(|task| task.spec_version != service.spec_version)
    }
}

/// Reconciles one service.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let wanted = Wanted::of(state, service);
    let may_end = !service.removing || dependencies::dependents_are_gone(state, service);
    let mut places: BTreeMap<Place, Vec<&Task>> = wanted.places().map(|place| (place, Vec::new())).collect();
    for task in state.tasks_of(service.id) {
        if !wanted.keeps(task.place()) {
            let goes = task.desired < TaskState::Remove && may_end;
            plan.commands.extend(goes.then(|| remove(task)));
        } else if wanted.has(task.place()) {
            places.entry(task.place()).or_default().push(task);
        }
        // Tasks on paused or down nodes stay unchanged until their node is available again.
    }
    if service.removing {
        return;
    }
    let seats: Vec<Seat<'_>> = places.into_iter().map(|(place, tasks)| seat(state, service, place, &tasks)).collect();
    let verdict = dependencies::gate(state, service);
    let mut allowed = match update::decide(service, &seats, &verdict, now, plan) {
        Some(allowed) => allowed,
        // The service is about to be rolled back.
        None => return,
    };
    let mut hand = Hand { state, service, may_start: verdict.is_met(), now, ids, plan };
    for seat in &seats {
        if hand.plan.is_full() {
            return;
        }
        hand.see_to(seat, &mut allowed);
    }
}

fn seat<'a>(state: &State, service: &Service, place: Place, tasks: &[&'a Task]) -> Seat<'a> {
    let fits = |task: &&Task| task.spec_version == service.spec_version && !is_unfit(state, service, task);
    let live = || tasks.iter().copied().filter(|task| task.is_live());
    let current = live().filter(fits).max_by_key(|task| (task.meta.created_at, task.id));
    let is_down = current.is_some_and(|task| update::is_down(state, service, task));
    let old = live().filter(|task| Some(task.id) != current.map(|current| current.id)).collect();
    Seat { place, current, is_down, old, ends: tasks.iter().any(|task| !task.is_live() && !is_over(task)) }
}

/// Returns whether two containers of one slot cannot or must not exist together, even if one is stopped. This applies
/// to singletons, fixed container names and static addresses.
fn is_exclusive(service: &Service) -> bool {
    let is_fixed = |a: &model::AttachmentSpec| a.ipv4_address.is_some() || a.ipv6_address.is_some();
    service.spec.singleton
        || service.spec.container_name.is_some()
        || service.spec.network.attachments().iter().any(is_fixed)
}

/// Returns the order (start-first or stop-first) of the current update or rollback.
pub fn order(service: &Service) -> UpdateOrder {
    update::config(service).order
}

struct Hand<'a, 'b> {
    state: &'a State,
    service: &'a Service,
    /// Whether the service's dependencies are met.
    may_start: bool,
    now: Timestamp,
    ids: &'b mut IdSource,
    plan: &'b mut Plan,
}

impl Hand<'_, '_> {
    fn see_to(&mut self, seat: &Seat<'_>, allowed: &mut Allowed) {
        match (seat.current, seat.old.as_slice()) {
            (None, []) => self.fill(seat),
            // An interrupted update left several old tasks. Keep one, preferably one that is serving.
            (None, [_, _, ..]) => {
                let best = seat.old.iter().position(|task| task.status.serves()).unwrap_or(0);
                let others = seat.old.iter().enumerate().filter(|(index, _)| *index != best);
                self.plan.commands.extend(others.map(|(_, task)| shut_down(task)));
            }
            (None, [old]) if seat.is_behind(self.service) && !allowed.take() => {
                // The slot waits for its turn in the update. Until then, only an orphaned task is shut down.
                if old.status.state == TaskState::Orphaned {
                    self.plan.commands.push(shut_down(old));
                }
            }
            (None, [old]) => self.begin(seat, old),
            (Some(current), []) => keep(self.state, self.service, current, self.now, self.ids, self.plan),
            (Some(current), old) => self.hand_over(seat, current, old),
        }
    }

    fn fill(&mut self, seat: &Seat<'_>) {
        if seat.ends && is_exclusive(self.service) {
            return;
        }
        self.create(seat.place, if self.awaits_end(seat) { TaskState::Ready } else { TaskState::Running });
    }

    /// Returns whether a new task must wait to start, because the order is stop-first and an old task is still shutting
    /// down.
    fn awaits_end(&self, seat: &Seat<'_>) -> bool {
        seat.ends && order(self.service) == UpdateOrder::StopFirst
    }

    /// Takes the first step of replacing `old`.
    fn begin(&mut self, seat: &Seat<'_>, old: &Task) {
        if is_over(old) || self.may_start && is_exclusive(self.service) {
            self.plan.commands.push(shut_down(old));
        } else if !is_exclusive(self.service) {
            let begins = self.starts_first(old) && !self.awaits_end(seat);
            self.create(seat.place, if begins { TaskState::Running } else { TaskState::Ready });
        }
    }

    /// Returns whether the replacement must be serving before `old` stops. A task that only moves to another node
    /// always uses start-first.
    fn starts_first(&self, old: &Task) -> bool {
        old.spec_version == self.service.spec_version || order(self.service) == UpdateOrder::StartFirst
    }

    fn create(&mut self, place: Place, most: TaskState) {
        let task = new_task(self.state, self.service, place, self.ids, self.now, most);
        self.plan.commands.push(create(self.service, task).sharing(self.plan.commands.last()));
    }

    /// Continues a replacement. The old tasks stop once the new one is serving or, with stop-first, is ready to start.
    fn hand_over(&mut self, seat: &Seat<'_>, current: &Task, old: &[&Task]) {
        let is_spare = |old: &&Task| {
            let same = old.spec_version == current.spec_version && !is_over(old);
            same && !is_unfit(self.state, self.service, old)
        };
        // Abandon a rebalancing move if the new task cannot be scheduled or fails, and keep the old task.
        if old.iter().any(is_spare) && (current.node.is_none() || seat.is_down) {
            let (service, seen) = (self.service.id, self.service.meta.version);
            self.plan.commands.push(Command::SetRebalance { service, on: false, seen });
            self.plan.commands.push(shut_down(current));
            return;
        }
        let starts_first = old.iter().any(|old| self.starts_first(old));
        let waits = current.desired < TaskState::Running;
        // A task that is ready does not start while its update is paused.
        let is_paused = self.service.update.as_ref().is_some_and(|update| update.state.is_paused());
        let is_update = old.iter().any(|old| old.spec_version != current.spec_version);
        let may_start = self.may_start && !(is_paused && is_update);
        if waits && starts_first && may_start && !self.awaits_end(seat) {
            self.plan.commands.push(set_desired(current, TaskState::Running));
        }
        // An unschedulable task counts as prepared, because the old task may hold the resources that it needs.
        let prepared = current.status.state >= TaskState::Ready || current.node.is_none();
        let failed = seat.is_down || current.status.state == TaskState::Orphaned;
        // A task that must leave its node is stopped even if its replacement cannot be scheduled.
        let nowhere = current.node.is_none() && old.iter().all(|old| old.spec_version == current.spec_version);
        let rests = current.intent.stopped && current.status.state >= TaskState::Ready;
        let serves = current.status.serves() || is_done(current) || rests || nowhere;
        // With `failure_action: continue`, old tasks are stopped even if the new task has failed.
        let gives_up = failed && update::goes_on_regardless(self.service);
        // With stop-first, do not stop an old task until its replacement can start.
        let makes_room = waits && !starts_first && may_start && prepared && !failed;
        let ends = gives_up || makes_room || !waits && serves;
        let over = old.iter().filter(|task| ends || is_over(task)).map(|task| shut_down(task));
        self.plan.commands.extend(over);
        keep(self.state, self.service, current, self.now, self.ids, self.plan);
    }
}

/// Returns whether the task has completed successfully.
pub fn is_done(task: &Task) -> bool {
    task.status.state == TaskState::Complete
}
