//! Reconciles a service with rolling updates without visiting all its slots.
//!
//! A slot is *open* if it may need a command, or affects an update, even though its tasks and their nodes do not
//! change. The slots that an update will replace next are open too. A pass over the open and the changed slots has the
//! same result as a pass over all slots.

use std::collections::BTreeSet;

use model::{Service, SlotKey, Task, TaskState, Timestamp, UpdateStatus};

use super::dependencies::DependencyStatus;
use super::rolling::{Slot, SlotReconciler, slots_among};
use super::slots::DesiredSlots;
use super::{Plan, ReconcileLimits, reaper, update};
use crate::state::{IdSource, State};

/// Returns the open slots among all `slots` of a service whose dependencies are met.
pub fn select(service: &Service, slots: &[Slot<'_>], now: Timestamp, limits: ReconcileLimits) -> BTreeSet<SlotKey> {
    // Only a full pass finds further outdated slots. The square root minimizes the total cost of both kinds of pass.
    let lookahead = 2 * update::active_config(service).parallelism as usize + slots.len().isqrt();
    let next = slots.iter().filter(|slot| is_queued(service, slot)).take(lookahead);
    next.chain(slots.iter().filter(|slot| is_unsettled(service, slot, now, limits))).map(|slot| slot.key).collect()
}

/// Reconciles the `open` and the `changed` slots. Returns `false`, and plans nothing, if that is not enough.
pub fn reconcile(
    state: &State,
    service: &Service,
    (open, changed): (&BTreeSet<SlotKey>, &BTreeSet<SlotKey>),
    now: Timestamp,
    ids: &mut IdSource,
    plan: &mut Plan,
) -> bool {
    let keys = || open.union(changed).copied();
    let tasks: Vec<&Task> = keys().flat_map(|key| state.tasks_in_slot(service.id, key)).collect();
    let has_canary = service.unfinished_canary().is_some() || service.stable().is_some();
    let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
    if has_canary || is_paused || tasks.iter().any(|task| task.is_canary()) || !plan.may_start(state, service) {
        return false;
    }
    let nodes = keys().filter_map(|key| if let SlotKey::Node(id) = key { state.nodes.get(&id) } else { None });
    let (desired, mut removals) = (DesiredSlots::on_nodes(service, nodes), Plan::default());
    let slots = slots_among(state, service, &desired, keys(), tasks.iter().copied(), &mut removals);
    let next = Vec::from_iter(slots.iter().filter(|slot| is_queued(service, slot) && open.contains(&slot.key)));
    // Completing an update, and deciding whether it has failed, takes all slots.
    if let Some(update) = running_update(service) {
        let has_next_batch = (1..=next.len()).contains(&(update::active_config(service).parallelism as usize));
        let has_failed = |slot: &Slot<'_>| slot.current.is_some_and(|task| update::has_failed(slot, task, update));
        if !has_next_batch || slots.iter().any(has_failed) {
            return false;
        }
    }
    let limits = plan.limits;
    let unsettled = slots.iter().filter(|slot| is_unsettled(service, slot, now, limits));
    plan.open_slots = Some(unsettled.chain(next).map(|slot| slot.key).collect());
    plan.commands.extend(removals.commands);
    if let Some(budget) = update::advance(service, &slots, &DependencyStatus::Met, now, plan) {
        SlotReconciler { state, service, may_start: true, now, ids, plan }.run(&slots, budget);
    }
    reaper::reap_tasks(state, service, tasks.into_iter(), plan);
    true
}

fn running_update(service: &Service) -> Option<&UpdateStatus> {
    service.update.as_ref().filter(|update| update.state.is_in_progress())
}

/// Returns whether the slot waits for its turn in an update.
fn is_queued(service: &Service, slot: &Slot<'_>) -> bool {
    running_update(service).is_some() && slot.is_outdated(service) && slot.old.len() == 1
}

fn is_unsettled(service: &Service, slot: &Slot<'_>, now: Timestamp, limits: ReconcileLimits) -> bool {
    let Some(task) = slot.current else { return !is_queued(service, slot) };
    let affects = |status: &UpdateStatus| {
        let (config, mut scratch) = (update::active_config(service), Plan { limits, ..Plan::default() });
        update::has_failed(slot, task, status)
            || update::is_in_progress(service, slot, status, config, now, &mut scratch)
    };
    !slot.old.is_empty()
        || task.desired != TaskState::Running
        || task.status.state.is_terminal()
        || running_update(service).is_some_and(affects)
}
