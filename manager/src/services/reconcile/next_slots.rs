//! Selects the slots that the next pass over a service with rolling updates must visit.

use std::collections::BTreeSet;

use model::{Service, SlotKey, TaskState, Timestamp};

use super::slots::Slot;
use super::{Plan, ReconcileLimits, update};

/// Returns the open slots among all `slots` of a service whose dependencies are met.
pub fn select(service: &Service, slots: &[Slot<'_>], now: Timestamp, limits: ReconcileLimits) -> BTreeSet<SlotKey> {
    // Only a full pass finds further outdated slots. The square root minimizes the total cost of both kinds of pass.
    let lookahead = 2 * service.active_config().parallelism as usize + slots.len().isqrt();
    let mut queued = Vec::from_iter(slots.iter().filter(|slot| is_queued(service, slot)));
    if update::goes_downwards(service) {
        queued.reverse();
    }

    let next = queued.into_iter().take(lookahead);
    next.chain(slots.iter().filter(|slot| is_unsettled(service, slot, now, limits))).map(|slot| slot.key).collect()
}

/// Returns whether the slot needs nothing but its turn in an update.
pub(super) fn is_queued(service: &Service, slot: &Slot<'_>) -> bool {
    let is_working = slot.is_available && !slot.is_evicted && slot.old.len() == 1;
    update::running(service).is_some() && slot.is_outdated(service) && is_working
}

pub(super) fn is_unsettled(service: &Service, slot: &Slot<'_>, now: Timestamp, limits: ReconcileLimits) -> bool {
    let Some(task) = slot.current else { return !is_queued(service, slot) };
    let affects_update = || {
        !slot.is_available
            || update::has_failed(service, slot)
            || update::is_in_progress(service, slot, now, &mut Plan { limits, ..Plan::default() })
    };
    !slot.old.is_empty()
        || task.desired != TaskState::Running
        || task.status.state.is_terminal()
        || update::running(service).is_some() && affects_update()
}
