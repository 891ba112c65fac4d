//! Collects the first of a container's lines after a given time. Pure.

use super::history::{BYTES_PER_LINE, MAX_BYTES};
use super::text::Entry;

/// The oldest entries that were pushed, limited by number and size.
///
/// Lines with the same timestamp are kept or left out together, so that newer lines can be requested by time.
pub struct Sequel {
    pub entries: Vec<Entry>,
    /// The time after which lines were left out.
    pub newer: Option<String>,
    wanted: usize,
    bytes: usize,
}

impl Sequel {
    /// Creates a collector for about `wanted` lines.
    pub fn new(wanted: usize) -> Self {
        Self { entries: Vec::new(), newer: None, wanted, bytes: 0 }
    }

    /// Adds an entry that is newer than the others, if there is room.
    pub fn push(&mut self, entry: Entry) {
        if let Some(last) = self.entries.last() {
            let is_full = self.entries.len() >= self.wanted || self.bytes > self.wanted * BYTES_PER_LINE;
            if self.newer.is_some() || self.bytes > MAX_BYTES || (is_full && last.time != entry.time) {
                self.newer = Some(last.time.clone());
                return;
            }
        }

        self.bytes += entry.size();
        self.entries.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes one line for each digit of `times`. Returns the times that are kept, and where lines were left out.
    fn collect(wanted: usize, times: &str, length: usize) -> (String, Option<String>) {
        let mut sequel = Sequel::new(wanted);
        for time in times.chars() {
            sequel.push(Entry { time: time.into(), text: "x".repeat(length), ..Entry::default() });
        }
        (sequel.entries.into_iter().map(|entry| entry.time).collect(), sequel.newer)
    }

    #[test]
    fn lines_of_one_write_stay_together() {
        assert_eq!(collect(3, "123", 1), ("123".into(), None));
        assert_eq!(collect(2, "122232", 1), ("1222".into(), Some("2".into())));
    }

    #[test]
    fn size_is_bounded() {
        assert_eq!(collect(3, "123", 2 * BYTES_PER_LINE).0, "12");
        assert_eq!(collect(3, "1111", MAX_BYTES / 2).0, "11");
    }
}
