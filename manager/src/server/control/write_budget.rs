//! Bounds the admins' changes that wait for Raft. Node states, task statuses and the leader's plans are not
//! counted, so they are never refused and wait behind a bounded amount of work.

use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum number of changes in progress. They fit into one batch of proposals.
pub const MAX_WRITES: usize = 256;
/// Total size of the requests in progress at which further ones are refused. The size of the new request is ignored,
/// so that small requests cannot starve a large one.
const MAX_BYTES: usize = 8 << 20;

/// The changes that admins have in progress.
#[derive(Clone, Default)]
pub struct WriteBudget(Arc<Mutex<Usage>>);

#[derive(Default)]
struct Usage {
    writes: usize,
    bytes: usize,
}

/// Counts one change as in progress until it is dropped.
pub struct Reservation {
    budget: WriteBudget,
    bytes: usize,
}

impl WriteBudget {
    /// Admits a request of `bytes` bytes, or returns `None` if the budget is used up.
    pub fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut usage = self.0.lock();
        if usage.writes >= MAX_WRITES || usage.bytes >= MAX_BYTES {
            return None;
        }
        usage.writes += 1;
        usage.bytes += bytes;
        Some(Reservation { budget: self.clone(), bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut usage = self.budget.0.lock();
        usage.writes -= 1;
        usage.bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_limits_count_and_bytes_until_reservations_are_dropped() {
        let budget = WriteBudget::default();
        for (bytes, expected) in [(2 * MAX_BYTES, 1), (1, MAX_WRITES), (MAX_BYTES / 4, 4)] {
            let admitted = Vec::from_iter((0..2 * MAX_WRITES).filter_map(|_| budget.reserve(bytes)));
            assert_eq!(admitted.len(), expected);
        }
    }
}
