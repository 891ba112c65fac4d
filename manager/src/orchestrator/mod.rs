//! The orchestrator, which turns services into tasks: `reconcile(state, now) -> commands`.
//!
//! Reconciling never fails, and repeated calls converge. After the commands are applied, another call returns only
//! follow-up steps, such as replacing a deleted task or deleting a removed service's networks.

mod canary;
mod capacity;
pub mod dependencies;
pub mod jobs;
mod moves;
mod occurrences;
pub mod orphaned;
mod reaper;
mod rebalance;
mod recreate;
mod rolling;
mod scheduled;
mod slots;
mod task;
#[cfg(test)]
mod tests;
mod update;
mod verdict;

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Service, ServiceId, Timestamp};

use crate::dirty_set::DirtySet;
use crate::state::{Command, IdSource, State};

/// The commands to propose now, and when to reconcile again if nothing changes first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Commands for the log.
    pub commands: Vec<Command>,
    /// The nearest deadline.
    pub wake_at: Option<Timestamp>,
    /// The nearest deadline of each reconciled service.
    pub wakes: BTreeMap<ServiceId, Option<Timestamp>>,
    /// Objects whose work did not fit into this plan.
    pub remaining: DirtySet,
    limits: ReconcileLimits,
}

/// Limits that apply to one reconciliation.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ReconcileLimits {
    /// Soft limit on the number of commands in one log entry, or `None` for no limit.
    pub max_commands: Option<usize>,
    /// The time since which the wall clock has not jumped. Rolling updates do not count time from before it.
    pub clock_stable_since: Timestamp,
}

impl Plan {
    /// Requests another reconciliation no later than `at`.
    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }

    /// Returns whether the command limit is reached, so that remaining services and slots must wait for the next log
    /// entry.
    fn is_full(&self) -> bool {
        self.limits.max_commands.is_some_and(|limit| self.commands.len() >= limit)
    }
}

/// Reconciles all services with their tasks.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource) -> Plan {
    reconcile_some(state, &DirtySet::everything(), ReconcileLimits::default(), now, ids)
}

/// Reconciles the services in `scope` until the command limit is reached.
pub fn reconcile_some(
    state: &State,
    scope: &DirtySet,
    limits: ReconcileLimits,
    now: Timestamp,
    ids: &mut IdSource,
) -> Plan {
    let mut plan = Plan { limits, ..Plan::default() };
    // The order decides which work is deferred to a later log entry, which affects placement.
    let mut services: Vec<&Service> = scope.services(state).collect();
    services.sort_by_key(|service| crate::scheduler::priority(service));
    for service in services {
        if !plan.is_full() {
            let before = plan.wake_at.take();
            match (service.spec.uses_rolling_updates(), service.spec.mode.is_job()) {
                _ if service.is_scheduled() => scheduled::reconcile(state, service, now, ids, &mut plan),
                (false, _) => recreate::reconcile(state, service, now, ids, &mut plan),
                (true, true) => jobs::reconcile(state, service, now, ids, &mut plan),
                (true, false) => canary::reconcile(state, service, now, ids, &mut plan),
            }
            reaper::reap(state, service, &mut plan);
            plan.wakes.insert(service.id, plan.wake_at);
            before.into_iter().for_each(|at| plan.wake(at));
        }
        // The service may have been only partly reconciled.
        if plan.is_full() {
            plan.remaining.add(service.id);
        }
    }
    rebalance::reconcile(state, now, ids, &mut plan);
    moves::reconcile(state, now, ids, &mut plan);
    if scope.needs_gc() {
        match plan.is_full() {
            true => plan.remaining.request_gc(),
            false => reaper::reap_unused(state, &mut plan),
        }
    }
    plan
}

/// The maximum expected clock skew between managers.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Returns the deadline that is `wait` after `then`. If `then` is before the last clock jump or too far in the future,
/// it is unreliable. The wait then starts at `stable_since`, the time since which the clock has not jumped.
fn time_after(then: Timestamp, wait: Duration, now: Timestamp, stable_since: Timestamp) -> Timestamp {
    let is_known = (stable_since..=now.plus(MAX_CLOCK_SKEW)).contains(&then);
    (if is_known { then } else { stable_since }).plus(wait)
}

/// Initial delay before retrying a task that a node rejected. Also Swarm's default delay before replacing a failed
/// task.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum delay before retrying a rejected task.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);

/// Returns the retry delay after `tries` earlier failed attempts. The delay doubles with each attempt.
fn retry_delay(tries: u32) -> Duration {
    INITIAL_RETRY_DELAY.saturating_mul(1 << tries.min(10)).min(MAX_RETRY_DELAY)
}
