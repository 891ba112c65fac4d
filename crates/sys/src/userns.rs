//! The IDs that exist in this process's user namespace (user_namespaces(7)).
//!
//! The first call of any function reads both maps from `/proc`, and later calls reuse them. Make that call before
//! chroot(2). After a process has entered another user namespace, the answers still describe the earlier one.

use std::sync::LazyLock;

/// One line of an ID map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// The first ID in the namespace.
    pub inside: u32,
    /// The first ID in the parent namespace.
    pub outside: u32,
    pub count: u32,
}

/// The map of the initial namespace.
const IDENTITY: Range = Range { inside: 0, outside: 0, count: u32::MAX };

static MAPS: LazyLock<[Vec<Range>; 2]> = LazyLock::new(|| ["/proc/self/uid_map", "/proc/self/gid_map"].map(read));

/// A kernel without user namespaces has no such file.
fn read(path: &str) -> Vec<Range> {
    std::fs::read_to_string(path).map_or_else(|_| vec![IDENTITY], |text| parse(&text))
}

/// Parses the contents of a `uid_map` or `gid_map` file.
pub fn parse(text: &str) -> Vec<Range> {
    let range = |line: &str| {
        let mut numbers = line.split_whitespace().map(|word| word.parse::<u32>().ok());
        Some(Range { inside: numbers.next()??, outside: numbers.next()??, count: numbers.next()?? })
    };
    text.lines().filter_map(range).collect()
}

/// Returns the ranges of user IDs.
pub fn uid_ranges() -> &'static [Range] {
    &MAPS[0]
}

/// Returns the ranges of group IDs.
pub fn gid_ranges() -> &'static [Range] {
    &MAPS[1]
}

/// Returns whether this is the host's user namespace, where root may, for example, create devices.
pub fn is_initial() -> bool {
    uid_ranges() == [IDENTITY]
}

/// Returns whether a file or process can have this user ID.
pub fn maps_uid(uid: u32) -> bool {
    outside(uid_ranges(), uid).is_some()
}

/// Returns whether a file or process can have this group ID.
pub fn maps_gid(gid: u32) -> bool {
    outside(gid_ranges(), gid).is_some()
}

/// Translates `id` to the parent namespace. Returns `None` if it is not mapped.
pub fn outside(ranges: &[Range], id: u32) -> Option<u32> {
    ranges.iter().find_map(|range| {
        let offset = id.checked_sub(range.inside).filter(|offset| *offset < range.count)?;
        range.outside.checked_add(offset)
    })
}

/// Explains how the namespace gets `missing` more IDs. `files` names `/etc/subuid`, `/etc/subgid` or both.
pub fn more_ids_remedy(missing: u64, files: &str) -> String {
    format!(
        "append a range of {missing} unused IDs for the daemon's user to the host's {files}, run \
         `orca system stop`, and start the daemon again"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_translated_up_to_the_end_of_each_range() {
        let ranges = parse("         0       1000          1\n         1     100000      65536\n");
        let translated = [0, 1, 65_536, 65_537].map(|id| outside(&ranges, id));
        assert_eq!(translated, [Some(1000), Some(100_000), Some(165_535), None]);
        assert_eq!(parse("0 0 4294967295\n"), [IDENTITY]);
    }
}
