//! Adds the replicas of an ordered service in ascending order, and removes them in descending order.

use std::collections::BTreeSet;

use model::{NodeState, Service, SlotKey, SlotVolume, Task, TaskId};

use super::slots::Slot;
use super::task::{is_complete, may_run, must_evict};
use crate::state::State;

/// The most tasks of a deployer's service that wait to be stopped. They no longer count towards its quota, and the
/// deployer controls how long each stop takes.
const CONFINED_WAITING_MAX: usize = 8;

/// Returns how many of `slots`, which are in ascending order, may have a task now. That includes every slot that has
/// one, so healing never waits.
pub fn admitted(state: &State, service: &Service, slots: &[Slot<'_>]) -> usize {
    if !service.spec.ordered {
        return slots.len();
    }

    // Members that return to their data, as after a restore, may need a quorum before any of them serves.
    let is_down = !slots.iter().any(|slot| slot.is_available);
    let has_data = |slot: &Slot<'_>| match slot.key {
        SlotKey::Slot(number) => SlotVolume::of_slot(service, number).any(|it| state.volumes.bound(&it).is_some()),
        SlotKey::Node(_) => false,
    };
    let exists = |slot: &Slot<'_>| slot.live().next().is_some() || is_down && has_data(slot);
    let Some((index, last)) = slots.iter().enumerate().rfind(|(_, slot)| exists(slot)) else { return 1 };

    let has_arrived = last.is_available || last.live().any(|task| is_complete(service, task));
    index + 1 + usize::from(has_arrived)
}

/// Returns the tasks in the `is_removed` slots that keep running until a higher one has stopped.
pub fn awaiting_stop(state: &State, service: &Service, is_removed: impl Fn(SlotKey) -> bool) -> BTreeSet<TaskId> {
    if !service.spec.ordered {
        return BTreeSet::new();
    }

    let is_reachable =
        |task: &Task| task.node.and_then(|id| state.nodes.get(&id)).is_some_and(|node| node.state != NodeState::Down);
    let leaving = state.tasks_of(service.id).filter(|task| !task.is_canary() && is_removed(task.slot_key()));
    let running = Vec::from_iter(leaving.filter(|task| may_run(task) && is_reachable(task)));
    let highest = running.iter().map(|task| task.slot).max().unwrap_or(0);

    let limit = if service.confined_to().is_some() { CONFINED_WAITING_MAX } else { usize::MAX };
    let waiting = running.into_iter().filter(|task| task.slot < highest && !must_evict(state, service, task));
    waiting.take(limit).map(|task| task.id).collect()
}
