//! The byte ranges that a receiver requests of the files in a batch.

use std::io::{Read, Write};
use std::ops::Range;

use image_io::Result;

use super::wire::{BATCH, Connection, malformed};

/// The number of ranges in a request from which each file gets only one more. They take 16 MiB.
pub(super) const RANGES_MAX: usize = 1 << 20;

/// Ascending ranges of one file.
#[derive(Default)]
pub(super) struct Ranges(pub(super) Vec<Range<u64>>);

impl Ranges {
    /// Adds a range after the others. Once the request has no `room` left, the last range grows to include it.
    pub(super) fn push(&mut self, range: Range<u64>, room: &mut usize) {
        if let Some(last) = self.0.last_mut().filter(|last| last.end == range.start || *room == 0) {
            last.end = range.end;
        } else {
            *room = room.saturating_sub(1);
            self.0.push(range);
        }
    }

    pub(super) fn send(self, connection: &mut Connection<impl Read + Write>) -> Result<()> {
        self.0.iter().try_for_each(|range| connection.put_item(&[range.start, range.end]))?;
        connection.put_end()
    }

    /// Reads the ranges of `count` files. They must not overlap, so that a request cannot cost more than the files.
    pub(super) fn receive(connection: &mut Connection<impl Read + Write>, count: usize) -> Result<Vec<Self>> {
        let mut room = RANGES_MAX + BATCH;
        let mut files = Vec::new();
        for _ in 0..count {
            let mut ranges: Vec<Range<u64>> = Vec::new();
            while connection.has_item()? {
                room = room.checked_sub(1).ok_or_else(|| malformed("too many ranges"))?;
                let range = connection.number()?..connection.number()?;
                if range.is_empty() || ranges.last().is_some_and(|last| range.start < last.end) {
                    return Err(malformed("a range is empty or out of order"));
                }
                ranges.push(range);
            }
            files.push(Self(ranges));
        }
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_request_still_covers_every_range() {
        let mut ranges = Ranges::default();
        let mut room = 2;
        for range in [0..1, 1..2, 4..5, 8..9] {
            ranges.push(range, &mut room);
        }
        assert_eq!(ranges.0, [0..2, 4..9]);
    }
}
