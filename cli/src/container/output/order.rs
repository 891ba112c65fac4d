//! Merges the existing log lines of several containers in timestamp order. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::lines::Line;

/// The maximum number of bytes buffered while waiting for older lines from other sources. Beyond this limit, the oldest
/// lines are emitted anyway.
const MOST: usize = 32 << 20;

/// A buffer that merges lines by timestamp, with one queue per source index.
#[derive(Debug, Default)]
pub struct Order {
    queues: BTreeMap<usize, VecDeque<Line>>,
    /// The timestamp of the first line in each queue.
    heads: BTreeSet<(Vec<u8>, usize)>,
    /// The sources whose existing lines are still being read.
    past: BTreeSet<usize>,
    /// The sources that are still catching up and have no queued line. Their next line may be older than all queued
    /// lines.
    awaited: BTreeSet<usize>,
    size: usize,
}

impl Order {
    /// Makes other sources wait for the existing lines of `source`.
    pub fn expect(&mut self, source: usize) {
        self.past.insert(source);
        self.awaited.insert(source);
    }

    /// Stops making other sources wait for `source`.
    pub fn settle(&mut self, source: usize) {
        self.past.remove(&source);
        self.awaited.remove(&source);
    }

    /// Queues lines from `source`.
    pub fn push(&mut self, source: usize, lines: Vec<Line>) {
        let Some(first) = lines.first() else { return };
        let queue = self.queues.entry(source).or_default();
        if queue.is_empty() {
            self.heads.insert((first.time().to_vec(), source));
        }
        self.size += lines.iter().map(|line| line.stamped().len()).sum::<usize>();
        self.awaited.remove(&source);
        queue.extend(lines);
    }

    /// Returns the oldest queued line, or `None` if there is none or another source may still deliver an older one.
    pub fn next(&mut self) -> Option<(usize, Line)> {
        if !self.awaited.is_empty() && self.size <= MOST {
            return None;
        }
        let (_, source) = self.heads.pop_first()?;
        let queue = self.queues.get_mut(&source)?;
        let line = queue.pop_front()?;
        self.size -= line.stamped().len();
        if let Some(next) = queue.front() {
            self.heads.insert((next.time().to_vec(), source));
        } else if self.past.contains(&source) {
            self.awaited.insert(source);
        }
        Some((source, line))
    }
}

#[cfg(test)]
mod tests {
    use super::super::lines::tests::lines;
    use super::*;

    fn told(order: &mut Order) -> String {
        let lines = std::iter::from_fn(|| order.next());
        lines.map(|(source, line)| format!("{source}{}", String::from_utf8_lossy(line.text()).trim())).collect()
    }

    #[test]
    fn what_is_past_comes_in_the_order_of_time_and_the_rest_as_it_comes() {
        let mut order = Order::default();
        order.expect(0);
        order.expect(1);
        order.push(0, lines("1 a\n4 d\n5 e\n"));
        assert_eq!(told(&mut order), "", "source 1 may still have older lines");
        order.push(1, lines("2 b\n3 c\n"));
        assert_eq!(told(&mut order), "0a1b1c");
        order.settle(1);
        assert_eq!(told(&mut order), "0d0e");
        // Once all sources have caught up, lines are emitted without waiting.
        order.settle(0);
        order.push(1, lines("9 i\n"));
        order.push(2, lines("8 h\n7 g\n"));
        assert_eq!(told(&mut order), "2h2g1i", "lines from one source keep their order");
        assert_eq!(order.size, 0);
    }

    #[test]
    fn who_says_nothing_does_not_hold_up_the_others_for_ever() {
        let mut order = Order::default();
        order.expect(0);
        let text = format!("1 {}\n", "x".repeat(MOST / 4));
        (0..4).for_each(|_| order.push(1, lines(&text)));
        assert!(order.next().is_some() && order.next().is_none());
    }
}
