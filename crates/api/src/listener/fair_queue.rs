//! Shares expensive work, such as signatures and password hashes, fairly among source addresses.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::pool::Owner;

/// The number of per-source queues ("lanes"). Source addresses are hashed into the lanes, so no state is kept per
/// source.
const LANES: usize = 256;

/// A semaphore that serves source addresses round-robin (stochastic fair queueing). A source with many waiting requests
/// delays another source by only a few of them.
pub struct FairQueue {
    hasher: RandomState,
    lanes: Vec<Semaphore>,
    running: Semaphore,
}

/// A permit to run one unit of work. Dropping it admits the next waiter.
pub struct Permit<'a> {
    _permits: [Option<SemaphorePermit<'a>>; 2],
}

impl FairQueue {
    /// Creates a queue that grants at most `concurrency` permits at a time.
    pub fn new(concurrency: usize) -> Self {
        let lanes = (0..LANES).map(|_| Semaphore::new(concurrency)).collect();
        Self { hasher: RandomState::new(), lanes, running: Semaphore::new(concurrency) }
    }

    /// Waits for a permit for a request from `source`.
    pub async fn acquire(&self, source: IpAddr) -> Permit<'_> {
        // The semaphores are never closed.
        let lane = self.lanes[self.lane(source)].acquire().await.ok();
        Permit { _permits: [self.running.acquire().await.ok(), lane] }
    }

    fn lane(&self, source: IpAddr) -> usize {
        self.hasher.hash_one(Owner::from_address(source)) as usize % LANES
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn new_source_is_served_before_another_sources_backlog() {
        let queue = FairQueue::new(1);
        let mut context = Context::from_waker(Waker::noop());
        let flooder = IpAddr::from([192, 0, 2, 0]);
        let mut others = (1..=255).map(|host| IpAddr::from([192, 0, 2, host]));
        let other = others.find(|other| queue.lane(*other) != queue.lane(flooder)).unwrap();
        let running = Box::pin(queue.acquire(flooder)).as_mut().poll(&mut context);
        let mut backlog: Vec<_> = (0..100).map(|_| Box::pin(queue.acquire(flooder))).collect();
        let mut late = Box::pin(queue.acquire(other));
        assert!(running.is_ready());
        assert!(backlog.iter_mut().all(|permit| permit.as_mut().poll(&mut context).is_pending()));
        assert!(late.as_mut().poll(&mut context).is_pending());

        drop(running);
        assert!(backlog.iter_mut().all(|permit| permit.as_mut().poll(&mut context).is_pending()));
        assert!(late.as_mut().poll(&mut context).is_ready());
    }
}
