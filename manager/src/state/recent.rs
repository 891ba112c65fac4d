//! The newest thousand of something that nearly every entry adds to, while readers keep the versions before.

use std::sync::Arc;

/// How many are kept.
pub const KEPT: usize = 1000;
/// So many make a page. Adding one copies the last page, and beginning a page the list of them.
const PAGE: usize = 16;

/// The newest [`KEPT`].
#[derive(Debug, Clone)]
pub struct Recent<T> {
    full: Arc<Vec<Arc<[T]>>>,
    last: Arc<[T]>,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self { full: Arc::default(), last: Arc::default() }
    }
}

impl<T: Clone> Recent<T> {
    /// One more; the oldest goes.
    pub fn add(&mut self, item: T) {
        self.last = self.last.iter().cloned().chain([item]).collect();
        if self.last.len() == PAGE {
            let full = Arc::make_mut(&mut self.full);
            full.push(std::mem::take(&mut self.last));
            if full.len() > KEPT.div_ceil(PAGE) {
                full.remove(0);
            }
        }
    }
}

impl<T> Recent<T> {
    /// All of them, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let forgotten = (self.full.len() * PAGE + self.last.len()).saturating_sub(KEPT);
        self.full.iter().chain([&self.last]).flat_map(|page| page.iter()).skip(forgotten)
    }
}

impl<T: PartialEq> Recent<T> {
    /// Whether it is among them.
    pub fn contains(&self, item: &T) -> bool {
        // Whole pages are searched many times as fast, but the first may have what is forgotten.
        self.full.iter().chain([&self.last]).any(|page| page.contains(item)) && self.iter().any(|kept| kept == item)
    }
}

/// Where pages begin depends on when a state was restored, and means nothing.
impl<T: PartialEq> PartialEq for Recent<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_newest_are_there_and_a_copy_stays_as_it_was() {
        let mut recent = Recent::default();
        for count in 0..KEPT + 4 * PAGE {
            let before = recent.clone();
            recent.add(count);
            assert!(before.iter().copied().eq(count.saturating_sub(KEPT)..count));
        }
        assert!(recent.full.len() * PAGE < KEPT + PAGE);
        let mut restored = Recent::default();
        recent.iter().skip(1).chain([&0]).for_each(|item| restored.add(*item));
        assert_ne!(restored, recent);
        recent.add(0);
        assert_eq!(restored, recent);
    }
}
