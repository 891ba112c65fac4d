//! Collects the newest of a container's existing lines. Pure.

use std::collections::VecDeque;

use super::text::Entry;

/// The memory that is allowed for each wanted line, in bytes.
pub const BYTES_PER_LINE: usize = 600;
/// The memory above which even the lines of one write are separated, in bytes.
pub const MAX_BYTES: usize = 6 << 20;

/// The newest entries that were pushed, limited by number and size.
///
/// Lines with the same timestamp are kept or discarded together, so that older lines can be requested by time.
#[derive(Default)]
pub struct History {
    pub entries: VecDeque<Entry>,
    /// The time of the newest line that was discarded.
    pub older: Option<String>,
    wanted: usize,
    bytes: usize,
}

impl History {
    /// Creates a collector for about `wanted` lines.
    pub fn new(wanted: usize) -> Self {
        Self { wanted, ..Self::default() }
    }

    /// Adds an entry that is newer than the others.
    pub fn push(&mut self, entry: Entry) {
        self.bytes += entry.size();
        while let Some(oldest) = self.entries.front() {
            let is_full = self.entries.len() >= self.wanted || self.bytes > self.wanted * BYTES_PER_LINE;
            // Discarding a large write could leave almost nothing to show.
            let is_majority = self.entries[self.entries.len() / 2].time == oldest.time;
            let is_remainder = self.older.as_ref() == Some(&oldest.time) && oldest.time != entry.time;
            let is_surplus = (is_full && !is_majority) || is_remainder;
            if self.bytes <= MAX_BYTES && !is_surplus {
                break;
            }
            self.bytes -= oldest.size();
            self.older = self.entries.pop_front().map(|oldest| oldest.time);
        }
        self.entries.push_back(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes one line for each digit of `times`. Returns the times that remain, and the newest discarded one.
    fn collect(wanted: usize, times: &str, length: usize) -> (String, Option<String>) {
        let mut history = History::new(wanted);
        for time in times.chars() {
            history.push(Entry { time: time.into(), text: "x".repeat(length), ..Entry::default() });
        }
        (history.entries.into_iter().map(|entry| entry.time).collect(), history.older)
    }

    #[test]
    fn lines_of_one_write_stay_together() {
        assert_eq!(collect(3, "123", 1), ("123".into(), None));
        assert_eq!(collect(4, "122345", 1), ("345".into(), Some("2".into())));
        assert_eq!(collect(3, "122223", 1), ("22223".into(), Some("1".into())));
    }

    #[test]
    fn size_is_bounded() {
        assert_eq!(collect(3, "123", BYTES_PER_LINE).0, "23");
        assert_eq!(collect(3, "1111", MAX_BYTES / 3).0, "11");
    }
}
