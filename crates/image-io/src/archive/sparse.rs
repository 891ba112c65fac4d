//! Reads the maps of sparse files. Source: "Storing Sparse Files" in the manual of GNU tar.
//!
//! A map is a list of numbers: the offset and the length of each part of the file that the archive stores.

use std::io::Read;

use super::block::{self, BLOCK, Block};
use super::pax;

/// Maximum count of numbers in a map.
const MAP_LIMIT: usize = 1 << 21;

/// A number of zeros, followed by a number of bytes from the archive.
pub(super) struct Run {
    pub(super) hole: u64,
    pub(super) data: u64,
}

/// Reads the file's size and map from a GNU header and the blocks that continue it. Returns `None` if they are
/// malformed or incomplete.
pub(super) fn gnu_map(header: &Block, source: &mut impl Read) -> Option<(u64, Vec<u64>)> {
    let size = u64::try_from(header.number(483..495)?).ok()?;
    let mut map = Vec::new();
    let mut bytes = header.0;
    let mut fields = 386..482;

    for _ in 0..MAP_LIMIT / (BLOCK / 12) {
        let is_last = bytes[fields.end] == 0;
        for field in bytes[fields].chunks(24).take_while(|pair| pair[0] != 0).flat_map(|pair| pair.chunks(12)) {
            map.push(u64::try_from(block::number(field)?).ok()?);
        }
        if is_last {
            return Some((size, map));
        }

        source.read_exact(&mut bytes).ok()?;
        fields = 0..504;
    }
    None
}

/// Reads the map at the start of a file's content (PAX format 1.0). Its first line is the number of pairs. Returns
/// `None` if it is malformed or incomplete.
pub(super) fn inline_map(content: &mut impl Read) -> Option<Vec<u64>> {
    let mut numbers: Vec<u64> = Vec::new();
    let mut line = Vec::new();

    while numbers.len() < MAP_LIMIT && line.len() < BLOCK {
        let mut bytes = [0; BLOCK];
        content.read_exact(&mut bytes).ok()?;

        for byte in bytes {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }

            numbers.push(pax::number(&std::mem::take(&mut line))?);
            if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                return Some(numbers.split_off(1));
            }
        }
    }
    None
}

/// Converts a map to runs, last first. Returns `None` unless its parts are in order, lie within `size` bytes, and add
/// up to the `stored` bytes.
pub(super) fn runs(map: &[u64], size: u64, mut stored: u64) -> Option<Vec<Run>> {
    let mut runs = Vec::new();
    let mut end = 0;
    for pair in map.chunks(2) {
        let &[offset, data] = pair else { return None };
        runs.push(Run { hole: offset.checked_sub(end)?, data });
        end = offset.checked_add(data)?;
        stored = stored.checked_sub(data)?;
    }

    runs.push(Run { hole: size.checked_sub(end)?, data: 0 });
    runs.reverse();
    (stored == 0).then_some(runs)
}
