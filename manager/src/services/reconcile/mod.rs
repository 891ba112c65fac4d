//! The orchestrator, which turns services into tasks. All reconcilers add their commands to a [`Plan`].

pub(crate) mod budget;
mod canary;
mod capacity;
pub mod dependencies;
pub mod evacuation;
pub(crate) mod first_revision;
pub mod jobs;
mod next_slots;
mod occurrences;
mod one_off;
mod open_slots;
mod ordered;
pub mod progress;
pub(crate) mod published_ports;
pub(crate) mod reaper;
pub(crate) mod rebalance;
mod recreate;
mod replace;
pub(crate) mod restart;
mod retire;
mod rolling;
mod scheduled;
mod separation;
pub(crate) mod slots;
pub(crate) mod task;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod update;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Service, ServiceId, SlotKey, TaskSpec, Timestamp};

use crate::scheduling::dirty_set::DirtySet;
use crate::state::{Command, IdSource, State, size};

/// The commands to propose now, and when to reconcile again if nothing changes first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Commands for the log.
    pub commands: Vec<Command>,
    /// The nearest deadline.
    pub wake_at: Option<Timestamp>,
    /// The nearest deadline of each reconciled service.
    pub wakes: BTreeMap<ServiceId, Option<Timestamp>>,
    /// The nearest deadline of a release, a volume move, a standby or a former service.
    pub other_wake: Option<Timestamp>,
    /// Objects whose work did not fit into this plan.
    pub remaining: DirtySet,
    /// The size in KiB of the task specs in `commands`. It is counted only if the plan has a limit.
    pub spec_kib: usize,
    pub(crate) limits: ReconcileLimits,
    /// The open slots of the service being reconciled, if its next pass may skip the others.
    open_slots: Option<BTreeSet<SlotKey>>,
    /// The result of [`may_start`](Self::may_start), by service and spec version.
    may_start: BTreeMap<(ServiceId, u64), bool>,
    /// The spec that the new tasks of a revision share, by service and spec version.
    specs: BTreeMap<(ServiceId, u64), Arc<TaskSpec>>,
}

/// The slots of each service that must be reconciled along with those that changed. All slots of a service without an
/// entry must be.
pub type OpenSlots = imbl::OrdMap<ServiceId, Arc<BTreeSet<SlotKey>>>;

/// Limits that apply to one reconciliation.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ReconcileLimits {
    /// Soft limit on the [cost](Plan::cost) of one log entry, or `None` for no limit.
    pub max_commands: Option<usize>,
    /// The time since which the wall clock has not jumped. Rolling updates do not count time from before it.
    pub clock_stable_since: Timestamp,
    /// Whether releases in progress are left as they are. Judging one visits all its services.
    pub defers_releases: bool,
}

impl Plan {
    /// Returns an empty plan with the same limits.
    pub(crate) fn scratch(&self) -> Self {
        Self { limits: self.limits, ..Self::default() }
    }

    /// Requests another reconciliation no later than `at`.
    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }

    /// Returns whether `wait` has passed since `then`. If not, requests a reconciliation at that time.
    pub(crate) fn has_elapsed(&mut self, then: Timestamp, wait: Duration, now: Timestamp) -> bool {
        let until = time_after(then, wait, now, self.limits.clock_stable_since);
        if until > now {
            self.wake(until);
        }
        until <= now
    }

    /// Returns whether the dependencies of a service are met. They are checked once, because that visits many tasks.
    fn may_start(&mut self, state: &State, service: &Service) -> bool {
        let known = self.may_start.entry((service.id, service.spec_version));
        *known.or_insert_with(|| dependencies::check_start(state, service).is_met())
    }

    /// Returns whether the command limit is reached, so that remaining services and slots must wait for the next log
    /// entry.
    pub(crate) fn is_full(&self) -> bool {
        self.limits.max_commands.is_some_and(|limit| self.cost() >= limit)
    }

    /// Returns the number of commands, plus one for each KiB of task specs.
    pub fn cost(&self) -> usize {
        self.commands.len() + self.spec_kib
    }

    /// Counts the specs of one service's commands, which start at `first`. An entry holds each revision's spec once.
    fn count_specs(&mut self, first: usize) {
        if self.limits.max_commands.is_none() {
            return;
        }

        let mut versions = BTreeSet::new();
        for command in self.commands.iter().skip(first) {
            if let Command::CreateTask { task, .. } = command
                && versions.insert(task.spec_version)
            {
                self.spec_kib += size::of_task(&task.spec) >> 10;
            }
        }
    }
}

/// Plans for the services in `scope` until the command limit is reached, and updates their `open` slots.
pub(crate) fn reconcile_services(
    state: &State,
    scope: &DirtySet,
    open: &mut OpenSlots,
    limits: ReconcileLimits,
    now: Timestamp,
    ids: &mut IdSource,
) -> Plan {
    let mut plan = Plan { limits, ..Plan::default() };
    // The order decides which work is deferred to a later log entry, which affects placement.
    let mut services: Vec<&Service> = scope.services(state).collect();
    // While work is left over, the stacks that have got the least come first, so that none can starve another.
    let mut served = scope.served().clone();
    services.sort_by_key(|service| {
        (served.get(stack_or_name(service)).copied(), crate::scheduling::scheduler::priority(service))
    });
    for service in services {
        if !plan.is_full() && service.quarantine.is_some() {
            open.remove(&service.id);
            plan.wakes.insert(service.id, None);
            finish_removals(state, service, &mut plan);
        } else if !plan.is_full() {
            let _subject = crate::scheduling::crash_site::planning(service);
            let first_command = plan.commands.len();
            let cost_before = plan.cost();
            let before = plan.wake_at.take();
            let known = open.remove(&service.id);
            let slots = known.as_deref().zip(scope.changed_slots(service.id));
            if !slots.is_some_and(|slots| open_slots::reconcile(state, service, slots, now, ids, &mut plan)) {
                reconcile_service(state, service, now, ids, &mut plan);
            }
            first_revision::reconcile(state, service, now, &mut plan);
            if let Some(slots) = plan.open_slots.take() {
                open.insert(service.id, Arc::new(slots));
            }
            plan.wakes.insert(service.id, plan.wake_at);
            before.into_iter().for_each(|at| plan.wake(at));

            plan.count_specs(first_command);
            if plan.cost() > cost_before {
                *served.entry(stack_or_name(service).to_owned()).or_default() += plan.cost() - cost_before;
            }
        }

        // The service may have been only partly reconciled.
        if plan.is_full() {
            plan.remaining.add(service.id);
        }
    }

    if plan.is_full() {
        plan.remaining.add_served(served);
    }
    plan
}

/// Continues the removal of a service, or of single tasks of it, and does nothing else.
pub(crate) fn finish_removals(state: &State, service: &Service, plan: &mut Plan) {
    if service.removing {
        retire::remove_service(state, service, plan);
    } else {
        let removed = state.tasks_of(service.id).filter(|task| task.desired == model::TaskState::Remove);
        reaper::reap_tasks(state, service, removed, plan);
    }
}

fn stack_or_name(service: &Service) -> &str {
    service.spec.owning_stack().unwrap_or(&service.spec.name)
}

fn reconcile_service(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    if let Some(at) = crate::scheduling::timing::fenced_by_restore(state, service, now) {
        return plan.wake(at);
    }

    match (service.spec.is_swarm(), service.spec.mode.is_job()) {
        _ if service.removing => return retire::remove_service(state, service, plan),
        _ if service.spec.is_derived() => return one_off::reconcile(state, service, now, ids, plan),
        _ if service.is_scheduled() => scheduled::reconcile(state, service, now, ids, plan),
        (false, _) => recreate::reconcile(state, service, now, ids, plan),
        (true, true) => jobs::reconcile(state, service, now, ids, plan),
        (true, false) => canary::reconcile(state, service, now, ids, plan),
    }
    retire::reconcile(state, service, plan);
    reaper::reap_tasks(state, service, state.tasks_of(service.id), plan);
}

/// The maximum expected clock skew between managers.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Returns the latest of `times`, or the unset time. A time from an earlier leader whose clock was ahead is skipped,
/// because it would hide all others.
fn latest(times: impl Iterator<Item = Timestamp>, now: Timestamp) -> Timestamp {
    times.filter(|at| *at <= now.plus(MAX_CLOCK_SKEW)).max().unwrap_or_default()
}

/// Returns the deadline that is `wait` after `then`. If `then` is before the last clock jump or too far in the future,
/// it is unreliable. The wait then starts at `stable_since`, the time since which the clock has not jumped.
fn time_after(then: Timestamp, wait: Duration, now: Timestamp, stable_since: Timestamp) -> Timestamp {
    let is_known = (stable_since..=now.plus(MAX_CLOCK_SKEW)).contains(&then);
    (if is_known { then } else { stable_since }).plus(wait)
}
