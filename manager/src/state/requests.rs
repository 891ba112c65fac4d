//! Request deduplication. A request that is retried because its response was lost is not applied a second time.

use super::recent::Recent;

/// The IDs of the most recently applied requests. A short history is enough, because clients retry within seconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Requests(Recent<u64, 64>);

impl Requests {
    /// Records a new request ID, evicting the oldest one if necessary. 0 means no request and is ignored.
    pub fn add(&mut self, number: u64) {
        if number != 0 {
            self.0.add(number);
        }
    }

    /// Returns whether the request has already been applied.
    pub fn has(&self, number: u64) -> bool {
        number != 0 && self.0.contains(number)
    }

    /// Iterates over the request IDs, oldest first.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::recent::KEPT;

    #[test]
    fn the_newest_are_remembered() {
        let mut requests = Requests::default();
        (0..=KEPT as u64 + 1).for_each(|number| requests.add(number));
        assert!(!requests.has(0) && !requests.has(1) && requests.has(2) && requests.has(KEPT as u64 + 1));
        assert_eq!(requests.numbers().count(), KEPT);
        assert!(requests.numbers().all(|number| requests.has(number)));
    }
}
