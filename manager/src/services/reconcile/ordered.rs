//! Adds the replicas of an ordered service in ascending order, and removes them in descending order.

use model::{Service, SlotKey, SlotVolume};

use super::slots::Slot;
use super::task::is_complete;
use crate::state::State;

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
