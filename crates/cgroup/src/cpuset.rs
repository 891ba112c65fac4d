//! Lists of CPUs and memory nodes.

use std::collections::BTreeSet;

/// Parses a list such as `0-2,4` (cpuset(7), "List format").
pub fn parse_cpuset(text: &str) -> Option<BTreeSet<u32>> {
    /// An upper bound above the CPU count of any real machine.
    const MAX_ID: u32 = 8192;
    let mut ranges = BTreeSet::new();
    for part in text.trim().split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: u32 = first.trim().parse().ok()?;
        let last: u32 = last.trim().parse().ok()?;
        if first > last || last > MAX_ID {
            return None;
        }
        ranges.insert((first, last));
    }

    // Insert each ID once, however many ranges contain it.
    let mut set = BTreeSet::<u32>::new();
    for (first, last) in ranges {
        let next = set.last().map_or(0, |highest| highest + 1);
        set.extend(first.max(next)..=last);
    }
    Some(set)
}
