//! Request deduplication. A request that is retried because its response was lost is not applied a second time.

use super::ring::RingBuffer;

/// The IDs of the most recently applied requests. A short history is enough, because clients retry within seconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedRequests(RingBuffer<u64, 64>);

impl AppliedRequests {
    /// Records a new request ID, evicting the oldest one if necessary. 0 means no request and is ignored.
    pub fn add(&mut self, id: u64) {
        if id != 0 {
            self.0.add(id);
        }
    }

    /// Returns whether the request has already been applied.
    pub fn contains(&self, id: u64) -> bool {
        id != 0 && self.0.contains(id)
    }

    /// Iterates over the IDs that were added since the history was `earlier`, oldest first.
    pub fn added_since(&self, earlier: &Self) -> impl Iterator<Item = u64> {
        self.0.added_since(&earlier.0).copied()
    }

    /// Iterates over the request IDs, oldest first.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ring::CAPACITY;

    #[test]
    fn only_latest_request_ids_are_kept() {
        let mut requests = AppliedRequests::default();
        (0..=CAPACITY as u64 + 1).for_each(|id| requests.add(id));
        assert!(!requests.contains(0));
        assert!(!requests.contains(1));
        assert!(requests.contains(2));
        assert!(requests.contains(CAPACITY as u64 + 1));
        assert_eq!(requests.ids().count(), CAPACITY);
        assert!(requests.ids().all(|id| requests.contains(id)));
    }
}
