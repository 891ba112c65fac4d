//! Reconciles a service with rolling updates without visiting all its slots.
//!
//! A slot is *open* if it may need a command, or affects an update, even though its tasks and their nodes do not
//! change. The slots that an update will replace next are open too. A pass over the open and the changed slots has the
//! same result as a pass over all slots.

use std::collections::BTreeSet;

use model::{Service, SlotKey, Task, Timestamp};

use super::dependencies::DependencyStatus;
use super::next_slots::{is_queued, is_unsettled};
use super::slots::{DesiredSlots, replicas_among};
use super::{Plan, reaper, rolling, update};
use crate::state::{IdSource, State};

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
    let has_canary = service.unfinished_canary().is_some() || tasks.iter().any(|task| task.is_canary());
    if has_canary
        || service.retiring
        || service.is_paused()
        || service.changes_only_traffic()
        || !plan.may_start(state, service)
    {
        return false;
    }
    let nodes = keys().filter_map(|key| if let SlotKey::Node(id) = key { state.nodes.get(&id) } else { None });
    let desired = DesiredSlots::on_nodes(service, nodes);
    let mut removals = Plan::default();
    let slots = replicas_among(state, service, &desired, keys(), tasks.iter().copied(), &mut removals);
    let next = Vec::from_iter(slots.iter().filter(|slot| is_queued(service, slot) && open.contains(&slot.key)));
    let limits = plan.limits;
    let needs_all_slots = match update::running(service) {
        // Proving or completing an update, deciding whether it has failed, and a minimum of available replicas
        // take all slots.
        Some(_) => {
            let has_next_batch = (1..=next.len()).contains(&(service.active_config().parallelism as usize));
            !has_next_batch
                || update::awaits_proof(state, service, now, &mut Plan { limits, ..Plan::default() })
                || service.spec.min_available.is_some()
                || slots.iter().any(|slot| update::has_failed(service, slot))
        }
        // The budget counts the replicas that are down, which are open only during an update.
        None => slots.iter().any(|slot| !slot.old.is_empty()),
    };
    if needs_all_slots {
        return false;
    }

    let unsettled = slots.iter().filter(|slot| is_unsettled(service, slot, now, limits));
    plan.open_slots = Some(unsettled.chain(next).map(|slot| slot.key).collect());
    plan.commands.extend(removals.commands);
    rolling::reconcile_slots(state, service, &slots, &DependencyStatus::Met, now, ids, plan);
    reaper::reap_tasks(state, service, tasks.into_iter(), plan);
    true
}
