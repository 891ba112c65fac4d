//! Merges the existing log lines of several containers in timestamp order. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::lines::Line;

/// The maximum number of bytes buffered while waiting for older lines from other sources. Beyond this limit, the oldest
/// lines are emitted anyway.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// The buffered bytes of all sources, and of one of them, above which that source should stop reading.
const PAUSE_TOTAL_BYTES: usize = 8 << 20;
const PAUSE_SOURCE_BYTES: usize = 1 << 20;

/// A buffer that merges lines by timestamp, with one queue per source index.
#[derive(Debug, Default)]
pub struct LineMerger {
    queues: BTreeMap<usize, VecDeque<Line>>,
    /// The timestamp of the first line in each queue.
    heads: BTreeSet<(Vec<u8>, usize)>,
    /// The sources whose existing lines are still being read.
    catching_up: BTreeSet<usize>,
    /// The sources that are still catching up and have no queued line. Their next line may be older than all queued
    /// lines.
    awaited: BTreeSet<usize>,
    size: usize,
    /// The buffered bytes of each source.
    sizes: BTreeMap<usize, usize>,
}

impl LineMerger {
    /// Holds back the lines of other sources while `source` may still deliver older existing lines.
    pub fn wait_for(&mut self, source: usize) {
        self.catching_up.insert(source);
        self.awaited.insert(source);
    }

    /// Stops holding back the lines of other sources for `source`.
    pub fn stop_waiting_for(&mut self, source: usize) {
        self.catching_up.remove(&source);
        self.awaited.remove(&source);
    }

    /// Queues lines from `source`.
    pub fn push(&mut self, source: usize, lines: Vec<Line>) {
        let Some(first) = lines.first() else { return };
        let queue = self.queues.entry(source).or_default();
        if queue.is_empty() {
            self.heads.insert((first.time().to_vec(), source));
        }
        let size = lines.iter().map(|line| line.with_timestamp().len()).sum::<usize>();
        self.size += size;
        *self.sizes.entry(source).or_default() += size;
        self.awaited.remove(&source);
        queue.extend(lines);
    }

    /// Returns whether `source` is so far ahead of the others that reading on would overflow the buffer.
    pub fn is_far_ahead(&self, source: usize) -> bool {
        self.size > PAUSE_TOTAL_BYTES && self.buffered(source) > PAUSE_SOURCE_BYTES
    }

    /// Returns the bytes that are queued for `source`.
    pub fn buffered(&self, source: usize) -> usize {
        self.sizes.get(&source).copied().unwrap_or_default()
    }

    /// Returns the oldest queued line, or `None` if there is none or another source may still deliver an older one.
    pub fn next(&mut self) -> Option<(usize, Line)> {
        if !self.awaited.is_empty() && self.size <= MAX_BUFFERED_BYTES {
            return None;
        }

        let (_, source) = self.heads.pop_first()?;
        let queue = self.queues.get_mut(&source)?;
        let line = queue.pop_front()?;
        self.size -= line.with_timestamp().len();
        *self.sizes.entry(source).or_default() -= line.with_timestamp().len();
        if let Some(next) = queue.front() {
            self.heads.insert((next.time().to_vec(), source));
        } else if self.catching_up.contains(&source) {
            self.awaited.insert(source);
        }
        Some((source, line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_mux::lines::tests::lines;

    fn drain(merger: &mut LineMerger) -> String {
        let lines = std::iter::from_fn(|| merger.next());
        lines.map(|(source, line)| format!("{source}{}", String::from_utf8_lossy(line.text()).trim())).collect()
    }

    #[test]
    fn backlog_is_sorted_and_live_lines_are_not_delayed() {
        let mut merger = LineMerger::default();
        merger.wait_for(0);
        merger.wait_for(1);
        merger.push(0, lines("1 a\n4 d\n5 e\n"));
        assert_eq!(drain(&mut merger), "", "source 1 may still have older lines");

        merger.push(1, lines("2 b\n3 c\n"));
        assert_eq!(drain(&mut merger), "0a1b1c");
        merger.stop_waiting_for(1);
        assert_eq!(drain(&mut merger), "0d0e");

        // Once all sources have caught up, lines are emitted without waiting.
        merger.stop_waiting_for(0);
        merger.push(1, lines("9 i\n"));
        merger.push(2, lines("8 h\n7 g\n"));
        assert_eq!(drain(&mut merger), "2h2g1i", "lines from one source keep their order");
        assert_eq!(merger.size, 0);
    }

    #[test]
    fn silent_source_blocks_only_until_buffer_is_full() {
        let mut merger = LineMerger::default();
        merger.wait_for(0);
        let text = format!("1 {}\n", "x".repeat(MAX_BUFFERED_BYTES / 4));
        (0..4).for_each(|_| merger.push(1, lines(&text)));
        assert!(merger.next().is_some());
        assert!(merger.next().is_none());
    }
}
