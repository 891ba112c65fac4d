//! Computes incremental updates between tables that differ only in set elements. Pure.
//!
//! Without incremental updates, adding one container would rewrite the set elements of all other containers.

use std::cmp::Ordering;

use super::{Element, Ruleset, Set, Type};

/// The elements to remove from and add to one set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetDelta<'a> {
    /// The name of the set.
    pub set: &'a str,
    /// The elements to remove. They must be removed before an element with the same key is added.
    pub removed: Vec<&'a Element>,
    /// The elements to add.
    pub added: Vec<&'a Element>,
}

impl Ruleset {
    /// Returns the set updates that turn this table into `next`.
    ///
    /// Returns `None` if the table must be replaced: its rules change, a set is new or too small, or a prefix set
    /// changes.
    pub fn delta<'a>(&'a self, next: &'a Self) -> Option<Vec<SetDelta<'a>>> {
        let is_same = (self.table_family, &self.table, &self.chains) == (next.table_family, &next.table, &next.chains);
        if !is_same || self.comments != next.comments || self.sets.len() != next.sets.len() {
            return None;
        }

        let mut changes = Vec::new();
        for (before, after) in self.sets.iter().zip(&next.sets) {
            if before.elements == after.elements && before.shape() == after.shape() {
                continue;
            }
            changes.push(delta(before, after)?);
        }
        Some(changes)
    }

    /// Returns the element updates for each set that can be kept, instead of recreated, when this table's rules are
    /// replaced with those of `next`.
    pub(crate) fn reusable_sets<'a>(&'a self, next: &'a Self) -> Vec<SetDelta<'a>> {
        let stays = |after: &'a Set| {
            let before = self.set(&after.name)?;
            let unchanged = SetDelta { set: &after.name, removed: Vec::new(), added: Vec::new() };
            if before == after { Some(unchanged) } else { delta(before, after) }
        };
        next.sets.iter().filter_map(stays).collect()
    }

    /// Returns the elements that `part` has and this table lacks, or `None` if a set cannot take them without being
    /// recreated.
    pub(crate) fn missing_elements<'a>(&self, part: &'a Self) -> Option<Vec<SetDelta<'a>>> {
        let mut changes = Vec::new();
        for more in part.sets.iter().filter(|more| !more.elements.is_empty()) {
            let set = self.set(&more.name)?;
            let added: Vec<_> = more.elements.iter().filter(|new| set.elements.binary_search(new).is_err()).collect();
            if added.is_empty() {
                continue;
            }
            if set.key.contains(&Type::Prefix) || set.elements.len() + added.len() > set.capacity as usize {
                return None;
            }
            changes.push(SetDelta { set: &more.name, removed: Vec::new(), added });
        }
        Some(changes)
    }

    /// Inserts the added elements of `changes` into this table's sets.
    pub(crate) fn add(&mut self, changes: &[SetDelta<'_>]) {
        for Set { name, elements, .. } in &mut self.sets {
            let mut rest = changes.iter().find(|change| change.set == name).map_or(&[][..], |change| &change.added);
            // The load balancer slots of one port are adjacent. Insert them together, so that the following elements
            // are shifted only once.
            while let Some(&first) = rest.first() {
                let at = elements.partition_point(|known| known <= first);
                let (run, later) =
                    rest.split_at(rest.partition_point(|&new| elements.get(at).is_none_or(|next| new < next)));
                elements.splice(at..at, run.iter().copied().cloned());
                rest = later;
            }
        }
    }
}

impl Set {
    fn shape(&self) -> (&str, &[Type], &[Type], u32) {
        (&self.name, &self.key, &self.value, self.capacity)
    }
}

fn delta<'a>(before: &'a Set, after: &'a Set) -> Option<SetDelta<'a>> {
    if before.shape() != after.shape() || before.key.contains(&Type::Prefix) {
        return None;
    }

    let mut removed = Vec::new();
    let mut added = Vec::new();
    // Both lists are sorted.
    let mut old = before.elements.iter().peekable();
    let mut new = after.elements.iter().peekable();
    loop {
        let order = match (old.peek(), new.peek()) {
            (Some(old_element), Some(new_element)) => old_element.cmp(new_element),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };

        let old_element = old.next_if(|_| order != Ordering::Greater);
        let new_element = new.next_if(|_| order != Ordering::Less);
        if order != Ordering::Equal {
            removed.extend(old_element);
            added.extend(new_element);
        }
    }

    // The kernel counts removed elements against the capacity until the transaction ends.
    let fits = before.elements.len() + added.len() <= before.capacity as usize;
    fits.then_some(SetDelta { set: &before.name, removed, added })
}

/// Returns the capacity for a set with this many elements. It is at least twice as large, so that adding a container
/// rarely requires replacing the table.
pub(super) fn capacity(elements: usize) -> u32 {
    const MIN_CAPACITY: u32 = 64;
    u32::try_from(elements.saturating_mul(2)).unwrap_or(u32::MAX / 2).next_power_of_two().max(MIN_CAPACITY)
}

/// Keeps each set's previous capacity unless it is too small or far too large.
pub(super) fn keep_capacity(previous: Option<&Ruleset>, sets: &mut [Set]) {
    for set in sets {
        let before = previous.and_then(|previous| previous.set(&set.name)).map(|before| before.capacity);
        let fits =
            |capacity: &u32| set.elements.len() <= *capacity as usize && *capacity <= set.capacity.saturating_mul(4);
        set.capacity = before.filter(fits).unwrap_or(set.capacity);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::plan::{Family, fixtures};

    /// Simulates applying set updates in the kernel.
    fn apply_delta(ruleset: &Ruleset, changes: &[SetDelta<'_>]) -> Ruleset {
        let mut next = ruleset.clone();
        for change in changes {
            let set = next.sets.iter_mut().find(|set| set.name == change.set).unwrap();
            let mut elements: BTreeSet<Element> = set.elements.iter().cloned().collect();
            let free = set.capacity as usize - elements.len();
            assert!(change.added.len() <= free, "the update exceeds the set's capacity");
            change.removed.iter().for_each(|element| assert!(elements.remove(*element)));
            change.added.iter().for_each(|element| assert!(elements.insert((*element).clone())));
            set.elements = elements.into_iter().collect();
        }
        next
    }

    #[test]
    fn adding_a_container_changes_only_a_few_elements() {
        let mut plan = fixtures::plan();
        let before = Ruleset::new(Family::V4, &plan);
        plan.attachments.push(fixtures::attachment(9, 1, "eth0"));
        let after = Ruleset::with_previous(Family::V4, Some(&before), &plan);
        let changes = before.delta(&after).unwrap();
        assert_eq!(apply_delta(&before, &changes), after);
        let count: usize = changes.iter().map(|change| change.added.len() + change.removed.len()).sum();
        assert_eq!((changes.len(), count), (6, 6));
        // A new network adds a chain, so the table must be replaced.
        plan.networks.push(fixtures::network(3, false));
        assert_eq!(after.delta(&Ruleset::with_previous(Family::V4, Some(&after), &plan)), None);
    }

    proptest! {
        #[test]
        fn applying_delta_yields_the_next_table((first, second) in (fixtures::small_plans(), fixtures::small_plans())) {
            for family in Family::ALL {
                let before = Ruleset::new(family, &first);
                let after = Ruleset::with_previous(family, Some(&before), &second);
                if let Some(changes) = before.delta(&after) {
                    prop_assert_eq!(apply_delta(&before, &changes), after);
                }
            }
        }
    }
}
