//! Runs the reconcilers of services, stacks and volumes: `reconcile(state, now) -> commands`. Pure.
//!
//! Reconciling never fails, and repeated calls converge. After the commands are applied, another call returns only
//! follow-up steps, such as replacing a deleted task or deleting a removed service's networks.

use model::Timestamp;

use crate::scheduling::dirty_set::DirtySet;
use crate::services::reconcile::{
    OpenSlots, Plan, ReconcileLimits, finish_removals, reaper, rebalance, reconcile_services,
};
use crate::stacks::reconcile::{previews, releases};
use crate::state::{Command, IdSource, State};
use crate::volumes::reconcile::{moves, standbys};

/// Reconciles all services with their tasks.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource) -> Plan {
    reconcile_some(state, &DirtySet::everything(), &mut OpenSlots::new(), ReconcileLimits::default(), now, ids)
}

/// Reconciles the services in `scope` until the command limit is reached, and updates their `open` slots. Then takes
/// the next steps of all releases, previews, volume moves and standbys.
pub fn reconcile_some(
    state: &State,
    scope: &DirtySet,
    open: &mut OpenSlots,
    limits: ReconcileLimits,
    now: Timestamp,
    ids: &mut IdSource,
) -> Plan {
    let mut plan = reconcile_services(state, scope, open, limits, now, ids);

    if !limits.defers_releases {
        releases::reconcile(state, super::admit::admit, now, ids, &mut plan);
    }
    previews::reconcile(state, now, &mut plan);
    rebalance::reconcile(state, now, ids, &mut plan);
    moves::reconcile(state, now, ids, &mut plan);
    standbys::reconcile(state, now, ids, &mut plan);
    reaper::forget_services(state, now, &mut plan);
    if scope.needs_gc() {
        match plan.is_full() {
            true => plan.remaining.request_gc(),
            false => reaper::reap_unused(state, &mut plan),
        }
    }
    plan
}

/// Returns the next steps of the removals that users have requested. This is all that a leader in safe mode plans.
pub fn removals(state: &State) -> Vec<Command> {
    let mut plan = Plan::default();
    for service in state.services.values() {
        finish_removals(state, service, &mut plan);
    }

    if !state.awaits_task_reports() {
        reaper::reap_unused(state, &mut plan);
    }
    plan.commands
}
