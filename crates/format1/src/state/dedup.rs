//! Request deduplication. A request that is retried because its response was lost is not applied a second time.

use super::ring::RingBuffer;

/// The IDs of the most recently applied requests. A short history is enough, because clients retry within seconds.
#[derive(Clone, Default, PartialEq)]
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

    /// Iterates over the request IDs, oldest first.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }
}
