//! The orchestrator, which turns services into tasks: `reconcile(state, now) -> commands`.
//!
//! It never fails and it converges. After its commands are applied, another call returns only follow-up steps, such as
//! replacing a deleted task or deleting a removed service's networks.

pub mod dependencies;
mod inplace;
pub mod jobs;
pub mod lost;
mod reaper;
mod rebalance;
mod rolling;
mod task;
#[cfg(test)]
mod tests;
mod update;
mod wanted;

use std::collections::BTreeMap;
use std::time::Duration;

use model::{Service, ServiceId, Timestamp};

use crate::scope::Scope;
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
    pub rest: Scope,
    terms: Terms,
}

/// Limits that apply to one reconciliation.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Terms {
    /// Soft limit on the number of commands in one log entry, or `None` for no limit.
    pub most: Option<usize>,
    /// The time since which the wall clock has not jumped. Rolling updates do not count time from before it.
    pub since: Timestamp,
}

impl Plan {
    /// Requests another reconciliation no later than `at`.
    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }

    /// Returns whether the command limit is reached, so that remaining services and slots must wait for the next log
    /// entry.
    fn is_full(&self) -> bool {
        self.terms.most.is_some_and(|most| self.commands.len() >= most)
    }
}

/// Reconciles all services with their tasks.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource) -> Plan {
    reconcile_some(state, &Scope::everything(), Terms::default(), now, ids)
}

/// Reconciles the services in `scope` until the command limit is reached.
pub fn reconcile_some(state: &State, scope: &Scope, terms: Terms, now: Timestamp, ids: &mut IdSource) -> Plan {
    let mut plan = Plan { terms, ..Plan::default() };
    // Sort by name. The order decides which work is deferred to a later entry, and so where tasks are placed, which
    // must not depend on random IDs.
    let mut services: Vec<&Service> = scope.services(state).collect();
    services.sort_by_key(|service| &service.spec.name);
    for service in services {
        if !plan.is_full() {
            let before = plan.wake_at.take();
            match (service.spec.rolls(), service.spec.mode.is_job()) {
                (false, _) => inplace::reconcile(state, service, now, ids, &mut plan),
                (true, true) => jobs::reconcile(state, service, now, ids, &mut plan),
                (true, false) => rolling::reconcile(state, service, now, ids, &mut plan),
            }
            reaper::reap(state, service, &mut plan);
            plan.wakes.insert(service.id, plan.wake_at);
            before.into_iter().for_each(|at| plan.wake(at));
        }
        // The service may have been only partly reconciled.
        if plan.is_full() {
            plan.rest.add(service.id);
        }
    }
    rebalance::go_on(state, now, ids, &mut plan);
    if scope.is_released() {
        match plan.is_full() {
            true => plan.rest.release(),
            false => reaper::unused(state, &mut plan),
        }
    }
    plan
}

/// The maximum expected clock skew between managers.
const SKEW: Duration = Duration::from_secs(60);

/// Returns the time `wait` after `then`. If `then` predates the last clock jump or is too far in the future, its real
/// age is unknown. The wait is then counted from the time since which the clock has been stable.
fn time_after(then: Timestamp, wait: Duration, now: Timestamp, since: Timestamp) -> Timestamp {
    let is_known = (since..=now.plus(SKEW)).contains(&then);
    (if is_known { then } else { since }).plus(wait)
}

/// Initial delay before retrying a task that a node rejected. Also Swarm's default delay before replacing a failed
/// task.
const RETRY_FIRST: Duration = Duration::from_secs(5);
/// Maximum delay before retrying a rejected task.
const RETRY_MAX: Duration = Duration::from_secs(300);

/// Returns the retry delay after `tries` earlier failed attempts. The delay doubles with each attempt.
fn retry_delay(tries: u32) -> Duration {
    RETRY_FIRST.saturating_mul(1 << tries.min(10)).min(RETRY_MAX)
}
