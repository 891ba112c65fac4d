//! Per-container limits on a resource that all containers of a node share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One container's share of a resource, such as forwarded queries or TCP connections.
///
/// A few units are reserved for the container. Any further units also count against a node-wide pool. Other containers
/// can use up the pool, but cannot take the reserved units.
#[derive(Debug)]
pub(super) struct Quota {
    reserved: Arc<Semaphore>,
    burst: Arc<Semaphore>,
    pool: Arc<Semaphore>,
}

/// One unit of a [`Quota`], released on drop.
#[derive(Debug)]
pub(super) struct Permit {
    _container: OwnedSemaphorePermit,
    _pool: Option<OwnedSemaphorePermit>,
}

impl Quota {
    /// Creates a quota of `limit` units. The first `reserved` units are always available, and the rest also take a unit
    /// from `pool`.
    pub(super) fn new(reserved: usize, limit: usize, pool: &Arc<Semaphore>) -> Self {
        let burst = Arc::new(Semaphore::new(limit.saturating_sub(reserved)));
        Self { reserved: Arc::new(Semaphore::new(reserved)), burst, pool: Arc::clone(pool) }
    }

    /// Takes one unit, or returns `None` if the container or the node is at its limit.
    pub(super) fn try_acquire(&self) -> Option<Permit> {
        let take = |semaphore: &Arc<Semaphore>| Arc::clone(semaphore).try_acquire_owned().ok();
        match take(&self.reserved) {
            Some(reserved) => Some(Permit { _container: reserved, _pool: None }),
            None => Some(Permit { _container: take(&self.burst)?, _pool: Some(take(&self.pool)?) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_keeps_reserved_quota_when_node_pool_is_exhausted() {
        let pool = Arc::new(Semaphore::new(10));
        let quotas = [(); 3].map(|()| Quota::new(2, 8, &pool));
        let drain = |quota: &Quota| std::iter::from_fn(|| quota.try_acquire()).collect::<Vec<_>>();
        let held = quotas.each_ref().map(drain);
        assert_eq!(held.each_ref().map(Vec::len), [8, 6, 2]);
        drop(held);
        assert_eq!(drain(&quotas[2]).len(), 8);
    }
}
