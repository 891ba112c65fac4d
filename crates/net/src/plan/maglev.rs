//! Slot tables, which map each slot of a load balancer to a backend.
//!
//! The kernel picks a random slot for each new connection, so a backend's share of traffic is proportional to its
//! number of slots. Tables are filled as in Maglev (Eisenbud et al., NSDI 2016, section 3.4): shares differ by at most
//! one slot, and the result depends only on the set of backends. An update moves only the slots needed to keep the
//! shares equal. Adding or removing a backend moves only that backend's share.

use std::collections::BTreeMap;
use std::hash::Hash;

use crate::hash::stable_hash;

/// The size of a load balancer's slot table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SizeClass {
    /// 64 slots, up to 16 backends.
    Small,
    /// 1,024 slots, up to 256 backends.
    Medium,
    /// 16,384 slots, up to [`MAX_BACKENDS`].
    Large,
}

/// The maximum number of backends per load balancer. At this limit, each backend has four slots in the largest table.
pub const MAX_BACKENDS: usize = 4096;

impl SizeClass {
    /// All size classes in ascending order.
    pub const ALL: [Self; 3] = [Self::Small, Self::Medium, Self::Large];

    /// Returns the smallest class that gives each backend at least four slots, so that shares differ by at most a
    /// quarter.
    pub const fn for_backends(backends: usize) -> Self {
        match backends {
            0..=16 => Self::Small,
            17..=256 => Self::Medium,
            _ => Self::Large,
        }
    }

    /// Returns the number of slots, which is a power of two.
    pub const fn slots(self) -> u32 {
        match self {
            Self::Small => 64,
            Self::Medium => 1024,
            Self::Large => 16_384,
        }
    }
}

/// Fills a slot table of the given class.
///
/// Duplicates and the order of `backends` are ignored. The table is empty if there are no backends. If there are more
/// backends than slots, the extra backends get none.
pub fn fill_slots<B: Clone + Ord + Hash + ToString>(backends: &[B], class: SizeClass) -> Vec<B> {
    let mut backends = backends.to_vec();
    backends.sort();
    backends.dedup();
    if backends.is_empty() {
        return Vec::new();
    }

    let size = u64::from(class.slots());
    let mut preferences: Vec<Preference> = backends.iter().map(|b| Preference::new(&b.to_string(), size)).collect();
    let mut table: Vec<Option<usize>> = vec![None; class.slots() as usize];
    let mut left = table.len();
    'fill: loop {
        for (index, preference) in preferences.iter_mut().enumerate() {
            if left == 0 {
                break 'fill;
            }
            // Each preference list visits every slot once, so a free one is found within `size` steps.
            let slot = preference.by_ref().find(|&slot| table.get(slot).is_some_and(Option::is_none));
            let Some(slot) = slot else { break 'fill };
            table[slot] = Some(index);
            left -= 1;
        }
    }
    table.into_iter().flatten().filter_map(|index| backends.get(index).cloned()).collect()
}

/// Updates a slot table for a new set of backends. Remaining backends keep their slots, except those that must move to
/// keep the shares equal.
///
/// `None` in `previous` marks the slot of a removed backend. If the table size has changed, the table is rebuilt.
pub fn update_slots<B: Clone + Ord + Hash + ToString>(
    previous: &[Option<B>],
    backends: &[B],
    class: SizeClass,
) -> Vec<B> {
    let size = class.slots() as usize;
    if previous.len() != size || backends.is_empty() {
        return fill_slots(backends, class);
    }

    let mut counts: BTreeMap<&B, usize> = backends.iter().map(|backend| (backend, 0)).collect();
    for backend in previous.iter().flatten() {
        counts.entry(backend).and_modify(|count| *count += 1);
    }

    let mut quota = quotas(&counts, size);
    let mut keep = |backend: &B| match quota.get_mut(backend) {
        Some(left @ 1..) => {
            *left -= 1;
            true
        }
        _ => false,
    };

    let kept: Vec<Option<&B>> = previous.iter().map(|slot| slot.as_ref().filter(|backend| keep(backend))).collect();
    let mut owed = quota.iter().flat_map(|(backend, left)| std::iter::repeat_n(*backend, *left));
    kept.into_iter().filter_map(|backend| backend.or_else(|| owed.next())).cloned().collect()
}

/// Returns the number of slots for each backend. The remainder goes to the backends that currently have the most slots.
fn quotas<'a, B: Ord>(counts: &BTreeMap<&'a B, usize>, size: usize) -> BTreeMap<&'a B, usize> {
    let least = size / counts.len();
    let more = size % counts.len();
    let mut by_share: Vec<(&B, usize)> = counts.iter().map(|(backend, count)| (*backend, *count)).collect();
    by_share.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    by_share.into_iter().enumerate().map(|(rank, (backend, _))| (backend, least + usize::from(rank < more))).collect()
}

/// A backend's permutation of all slots: `offset + n * skip` modulo a power of two, with an odd `skip`.
struct Preference {
    next: u64,
    skip: u64,
    size: u64,
    left: u64,
}

impl Preference {
    fn new(backend: &str, size: u64) -> Self {
        let next = stable_hash(&[b"offset", backend.as_bytes()]) % size;
        let skip = (stable_hash(&[b"skip", backend.as_bytes()]) % size) | 1;
        Self { next, skip, size, left: size }
    }
}

impl Iterator for Preference {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        self.left = self.left.checked_sub(1)?;
        let slot = self.next;
        self.next = (self.next + self.skip) % self.size;
        Some(slot as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::net::Ipv4Addr;

    fn backends(numbers: &[u16]) -> Vec<Ipv4Addr> {
        numbers.iter().map(|&n| Ipv4Addr::from(0x0a00_0000 + u32::from(n))).collect()
    }

    fn some(table: &[Ipv4Addr]) -> Vec<Option<Ipv4Addr>> {
        table.iter().copied().map(Some).collect()
    }

    fn shares(table: &[Ipv4Addr]) -> BTreeMap<Ipv4Addr, usize> {
        table.iter().fold(BTreeMap::new(), |mut map, b| {
            *map.entry(*b).or_default() += 1;
            map
        })
    }

    #[test]
    fn size_class_gives_each_backend_at_least_four_slots() {
        for count in [1, 16, 17, 256, 257, MAX_BACKENDS] {
            assert!(SizeClass::for_backends(count).slots() as usize >= 4 * count);
        }
    }

    proptest! {
        #[test]
        fn backend_shares_differ_by_at_most_one_slot(numbers in proptest::collection::hash_set(any::<u16>(), 1..40)) {
            let list = backends(&numbers.iter().copied().collect::<Vec<_>>());
            let class = SizeClass::for_backends(list.len());
            let table = fill_slots(&list, class);
            prop_assert_eq!(table.len(), class.slots() as usize);
            let shares = shares(&table);
            prop_assert_eq!(shares.len(), list.len());
            let (min, max) = (shares.values().min().unwrap(), shares.values().max().unwrap());
            prop_assert!(max - min <= 1);
        }

        #[test]
        fn update_moves_the_minimum_number_of_slots(
            steps in proptest::collection::vec(proptest::collection::btree_set(0u16..60, 1..40), 1..8)
        ) {
            let class = SizeClass::Medium;
            let mut table: Vec<Ipv4Addr> = Vec::new();
            for numbers in steps {
                let list = backends(&numbers.into_iter().collect::<Vec<_>>());
                let next = update_slots(&some(&table), &list, class);
                let counts = shares(&next);
                prop_assert_eq!((next.len(), counts.len()), (class.slots() as usize, list.len()));
                prop_assert!(counts.values().max().unwrap() - counts.values().min().unwrap() <= 1);
                if !table.is_empty() {
                    // A slot moves only if its backend was removed, or if another backend needs it to reach an equal
                    // share.
                    let before = shares(&table);
                    let moved = table.iter().zip(&next).filter(|(a, b)| a != b).count();
                    let gained: usize = counts.iter().map(|(b, n)| n.saturating_sub(*before.get(b).unwrap_or(&0))).sum();
                    prop_assert_eq!(moved, gained);
                }
                table = next;
            }
        }

        #[test]
        fn removing_a_backend_moves_only_its_slots(count in 2u16..100, gone in any::<prop::sample::Index>()) {
            let all = backends(&(0..count).collect::<Vec<_>>());
            let class = SizeClass::for_backends(all.len());
            let table = fill_slots(&all, class);
            let gone = all[gone.index(all.len())];
            let rest: Vec<_> = all.iter().copied().filter(|backend| *backend != gone).collect();
            let next = update_slots(&some(&table), &rest, class);
            prop_assert!(table.iter().zip(&next).all(|(before, after)| before == after || *before == gone));
        }

        #[test]
        fn backend_order_and_duplicates_are_ignored(mut numbers in proptest::collection::vec(any::<u16>(), 0..20)) {
            let table = fill_slots(&backends(&numbers), SizeClass::Small);
            numbers.reverse();
            numbers.extend(numbers.clone());
            prop_assert_eq!(fill_slots(&backends(&numbers), SizeClass::Small), table);
        }
    }
}
