//! Maps user and group IDs between the host and a container's user namespace.

use std::io;

/// The ID reported for a UID or GID that has no mapping (`/proc/sys/kernel/overflowuid`).
const OVERFLOW_ID: u32 = 65_534;

/// The UID and GID mappings of a user namespace. Each range is (first ID inside, first ID outside, count). An empty
/// list is the identity mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdMap {
    uids: Vec<(u32, u32, u32)>,
    gids: Vec<(u32, u32, u32)>,
}

impl IdMap {
    /// Creates a mapping from its ranges.
    #[must_use]
    pub fn new(uids: Vec<(u32, u32, u32)>, gids: Vec<(u32, u32, u32)>) -> IdMap {
        IdMap { uids, gids }
    }

    /// Parses the contents of `/proc/PID/uid_map` and `gid_map` (user_namespaces(7)).
    ///
    /// # Errors
    /// Returns an error if a line does not consist of three numbers.
    pub fn parse(uids: &str, gids: &str) -> io::Result<IdMap> {
        Ok(IdMap { uids: parse_ranges(uids)?, gids: parse_ranges(gids)? })
    }

    /// Returns the host UID and GID of the container's root user.
    #[must_use]
    pub fn root(&self) -> Option<(u32, u32)> {
        self.to_host((0, 0))
    }

    /// Maps a host UID and GID to the container's. Unmapped IDs become the overflow ID.
    pub fn to_container(&self, (uid, gid): (u32, u32)) -> (u32, u32) {
        let map = |ranges: &[(u32, u32, u32)], id| translate(ranges, id, true).unwrap_or(OVERFLOW_ID);
        (map(&self.uids, uid), map(&self.gids, gid))
    }

    /// Maps a container UID and GID to the host's. Returns `None` if either is unmapped.
    pub fn to_host(&self, (uid, gid): (u32, u32)) -> Option<(u32, u32)> {
        Some((translate(&self.uids, uid, false)?, translate(&self.gids, gid, false)?))
    }
}

fn parse_ranges(text: &str) -> io::Result<Vec<(u32, u32, u32)>> {
    let bad = || io::Error::new(io::ErrorKind::InvalidData, "invalid ID map: expected three numbers on each line");
    let line = |line: &str| {
        let numbers: Vec<u32> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>().map_err(|_| bad())?;
        match numbers.as_slice() {
            [inside, outside, count] => Ok((*inside, *outside, *count)),
            _ => Err(bad()),
        }
    };
    let ranges: Vec<_> = text.lines().map(line).collect::<io::Result<_>>()?;
    Ok(if ranges == [(0, 0, u32::MAX)] { Vec::new() } else { ranges })
}

fn translate(ranges: &[(u32, u32, u32)], id: u32, inward: bool) -> Option<u32> {
    if ranges.is_empty() {
        return Some(id);
    }
    ranges.iter().find_map(|&(inside, outside, count)| {
        let (from, to) = if inward { (outside, inside) } else { (inside, outside) };
        let offset = id.checked_sub(from).filter(|offset| *offset < count)?;
        to.checked_add(offset)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_map_in_both_directions() {
        let map = IdMap::parse("0 100000 65536\n", "0 200000 10\n10 5 1\n").unwrap();
        assert_eq!(map.to_container((100_001, 200_003)), (1, 3));
        assert_eq!(map.to_host((1, 10)), Some((100_001, 5)));
        assert_eq!(map.to_host((70_000, 0)), None);
        assert_eq!(map.to_container((0, 0)), (OVERFLOW_ID, OVERFLOW_ID));
        assert_eq!(IdMap::parse("0 0 4294967295", "0 0 4294967295").unwrap(), IdMap::default());
        assert!(IdMap::parse("0 0", "").is_err());
    }
}
