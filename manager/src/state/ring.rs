//! A persistent (copy-on-write) ring buffer of the latest 1,000 items. Appending is cheap even while readers hold older
//! versions, which matters because nearly every log entry appends.

use std::sync::Arc;

/// Number of items that the buffer retains.
pub const CAPACITY: usize = 1000;

/// The latest [`CAPACITY`] items, stored in pages of `PAGE` items. Appending copies the last page, and starting a new
/// page copies the page list.
#[derive(Debug, Clone)]
pub struct RingBuffer<T, const PAGE: usize = 16> {
    full: Arc<Vec<Arc<[T]>>>,
    last: Arc<[T]>,
    /// The number of items that were added, including evicted ones.
    added: usize,
}

impl<T, const PAGE: usize> Default for RingBuffer<T, PAGE> {
    fn default() -> Self {
        Self { full: Arc::default(), last: Arc::default(), added: 0 }
    }
}

impl<T: Clone, const PAGE: usize> RingBuffer<T, PAGE> {
    /// Appends an item, evicting the oldest one if the buffer is full.
    pub fn add(&mut self, item: T) {
        self.added += 1;
        self.last = self.last.iter().cloned().chain([item]).collect();
        if self.last.len() == PAGE {
            let full = Arc::make_mut(&mut self.full);
            full.push(std::mem::take(&mut self.last));
            if full.len() > CAPACITY.div_ceil(PAGE) {
                full.remove(0);
            }
        }
    }
}

impl<T, const PAGE: usize> RingBuffer<T, PAGE> {
    /// Iterates over the items, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let evicted = (self.full.len() * PAGE + self.last.len()).saturating_sub(CAPACITY);
        self.full.iter().chain([&self.last]).flat_map(|page| page.iter()).skip(evicted)
    }

    /// Iterates over the retained items that were added since this buffer was `earlier`, oldest first.
    pub fn added_since(&self, earlier: &Self) -> impl Iterator<Item = &T> + use<'_, T, PAGE> {
        let newest_first = self.full.iter().chain([&self.last]).flat_map(|page| page.iter()).rev();
        let count = self.added.saturating_sub(earlier.added).min(CAPACITY);
        Vec::from_iter(newest_first.take(count)).into_iter().rev()
    }
}

impl<const PAGE: usize> RingBuffer<u64, PAGE> {
    /// Returns whether the buffer contains `number`.
    pub fn contains(&self, number: u64) -> bool {
        // Unrolled by hand to compare four items per iteration even when optimizing for size. The first page may still
        // hold evicted items, so a hit is confirmed with `iter`.
        let is_on = |page: &Arc<[u64]>| {
            let (fours, rest) = page.as_chunks();
            fours.iter().any(|&[a, b, c, d]| a == number || b == number || c == number || d == number)
                || rest.contains(&number)
        };
        self.full.iter().chain([&self.last]).any(is_on) && self.iter().any(|kept| *kept == number)
    }
}

/// Compares only the items. Page boundaries depend on when the state was restored.
impl<T: PartialEq, const PAGE: usize> PartialEq for RingBuffer<T, PAGE> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_latest_items_and_clones_are_unaffected() {
        const PAGE: usize = 16;
        let mut recent = RingBuffer::<usize, PAGE>::default();
        for count in 0..CAPACITY + 4 * PAGE {
            let before = recent.clone();
            recent.add(count);
            assert!(before.iter().copied().eq(count.saturating_sub(CAPACITY)..count));
        }

        assert!(recent.full.len() * PAGE < CAPACITY + PAGE);
        let mut restored = RingBuffer::default();
        recent.iter().skip(1).chain([&0]).for_each(|item| restored.add(*item));
        assert_ne!(restored, recent);

        recent.add(0);
        assert_eq!(restored, recent);
    }
}
