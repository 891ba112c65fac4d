//! The newest thousand of something that nearly every entry adds to, while readers keep the versions before.

use std::sync::Arc;

/// How many are kept.
pub const KEPT: usize = 1000;

/// The newest [`KEPT`], of which `PAGE` make a page. Adding one copies the last page, and beginning a page the list of them.
#[derive(Debug, Clone)]
pub struct Recent<T, const PAGE: usize = 16> {
    full: Arc<Vec<Arc<[T]>>>,
    last: Arc<[T]>,
}

impl<T, const PAGE: usize> Default for Recent<T, PAGE> {
    fn default() -> Self {
        Self { full: Arc::default(), last: Arc::default() }
    }
}

impl<T: Clone, const PAGE: usize> Recent<T, PAGE> {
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

impl<T, const PAGE: usize> Recent<T, PAGE> {
    /// All of them, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let forgotten = (self.full.len() * PAGE + self.last.len()).saturating_sub(KEPT);
        self.full.iter().chain([&self.last]).flat_map(|page| page.iter()).skip(forgotten)
    }
}

impl<const PAGE: usize> Recent<u64, PAGE> {
    /// Whether it is among them.
    pub fn contains(&self, number: u64) -> bool {
        // Said so, four are compared in a turn however small the program is built. The first page may have what is forgotten.
        let is_on = |page: &Arc<[u64]>| {
            let (fours, rest) = page.as_chunks();
            fours.iter().any(|&[a, b, c, d]| a == number || b == number || c == number || d == number)
                || rest.contains(&number)
        };
        self.full.iter().chain([&self.last]).any(is_on) && self.iter().any(|kept| *kept == number)
    }
}

/// Where pages begin depends on when a state was restored, and means nothing.
impl<T: PartialEq, const PAGE: usize> PartialEq for Recent<T, PAGE> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_newest_are_there_and_a_copy_stays_as_it_was() {
        const PAGE: usize = 16;
        let mut recent = Recent::<usize, PAGE>::default();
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
