//! The replica numbers of a service. They can have gaps, because a user or a scale-down can remove any replica.

use std::collections::BTreeSet;

/// Slot numbering that does not follow from the replica count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlotHistory {
    /// The numbers below the highest slot that are not in use. A Compose service does not reuse them.
    pub skipped: BTreeSet<u32>,
    /// The slots that scaling has added at the current spec version. Their containers replace no container, so they get
    /// new anonymous volumes.
    pub added: BTreeSet<u32>,
}

impl SlotHistory {
    /// Returns the slots of a service with this many replicas, in ascending order.
    pub fn numbers(&self, replicas: u32) -> impl Iterator<Item = u32> + '_ {
        (1..=u32::MAX).filter(|slot| !self.skipped.contains(slot)).take(replicas as usize)
    }

    /// Returns the highest slot of a service with this many replicas, or 0 if it has none.
    pub fn highest(&self, replicas: u32) -> u32 {
        replicas.saturating_add(u32::try_from(self.skipped.len()).unwrap_or(u32::MAX))
    }

    /// Returns whether a service with this many replicas has `slot`.
    pub fn contains(&self, replicas: u32, slot: u32) -> bool {
        (1..=self.highest(replicas)).contains(&slot) && !self.skipped.contains(&slot)
    }

    /// Records a change of the replica count. Slots are added and removed at the high end.
    pub fn scale(&mut self, before: u32, after: u32) {
        let old_highest = self.highest(before);
        let new_highest = self.numbers(after).last().unwrap_or(0);
        self.skipped.retain(|slot| *slot < new_highest);
        self.added.retain(|slot| *slot <= new_highest);
        self.added.extend((old_highest..new_highest).map(|slot| slot + 1));
    }

    /// Records that `slot` was added to a service that had `before` replicas.
    pub fn insert(&mut self, slot: u32, before: u32) {
        let next = self.highest(before).saturating_add(1);
        self.skipped.extend(next..slot);
        self.skipped.remove(&slot);
    }

    /// Records that `slot` was removed, which leaves the service with `remaining` replicas.
    pub fn remove(&mut self, slot: u32, remaining: u32) {
        self.skipped.insert(slot);
        self.added.remove(&slot);
        self.scale(remaining, remaining);
    }
}

/// Canary tasks occupy the slots above this number, which is far above the largest replica count.
pub const CANARY_SLOT_BASE: u32 = 1_000_000;

/// Returns a slot number as it appears in task names, such as `3` or `canary1`.
pub fn slot_name(slot: u32) -> String {
    match slot.saturating_sub(CANARY_SLOT_BASE) {
        0 => slot.to_string(),
        number => format!("canary{number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_slots_follow_the_highest_remaining_slot() {
        let mut slots = SlotHistory::default();
        let numbers = |slots: &SlotHistory, replicas| slots.numbers(replicas).collect::<Vec<_>>();
        slots.remove(1, 2);
        assert_eq!(numbers(&slots, 2), [2, 3]);
        assert!(!slots.contains(2, 1));
        assert!(slots.contains(2, 3));
        assert!(!slots.contains(2, 4));

        slots.scale(2, 3);
        assert_eq!((numbers(&slots, 3), &slots.added), (vec![2, 3, 4], &BTreeSet::from([4])));
        slots.remove(3, 2);
        slots.remove(4, 1);
        slots.scale(1, 2);
        assert_eq!((numbers(&slots, 2), &slots.added), (vec![2, 3], &BTreeSet::from([3])));

        slots.scale(2, 0);
        assert_eq!(slots, SlotHistory::default());
    }
}
