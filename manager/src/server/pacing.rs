//! Limits how much work a viewer or deployer has in progress, and its share of the CPU.
//!
//! Work is charged afterwards, by the CPU time of its thread. A slow disk or a busy machine therefore costs nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// After its burst, an account gets one part in this many of a core.
const SHARE: u32 = 8;
/// The CPU time that an idle account can use without a pause.
const BURST: Duration = Duration::from_secs(2);
/// Lengthens each pause, so that many waiting calls wake up rarely.
const EXTRA_PAUSE: Duration = Duration::from_millis(100);
/// The number of small requests that an account can have in progress, in addition to one large request.
const SMALL_REQUESTS: usize = 8;
/// The size in bytes above which a request is large. Decoding can multiply the size by a thousand.
pub const SMALL_REQUEST_BYTES: usize = 4 << 10;
/// The total weight of the watches that an account can have open.
pub(crate) const WATCHES: usize = 32;
/// The size from which freed buffers return to the kernel. The chunks of streams are smaller, so they are reused.
const LARGE_BUFFER_BYTES: i32 = 4 << 20;

/// Accounts by user name. Clones share them.
#[derive(Clone, Default)]
pub struct Accounts(Arc<Mutex<BTreeMap<String, Account>>>);

impl Accounts {
    /// Returns the account of `user`.
    pub fn of(&self, user: &str) -> Account {
        let mut accounts = self.0.lock();
        if !accounts.contains_key(user) {
            accounts.retain(|_, account| account.is_in_use());
        }
        accounts.entry(user.to_owned()).or_insert_with(Account::limited).clone()
    }
}

/// What one user has in progress, and has used recently. The default is an admin's account, which has no limits.
#[derive(Clone, Default)]
pub struct Account(Option<Arc<Usage>>);

struct Usage {
    /// The time at which the whole burst is available again.
    refilled_at: Mutex<Instant>,
    turn: Arc<Semaphore>,
    small_requests: Arc<Semaphore>,
    large_request: Arc<Semaphore>,
    watches: Arc<Semaphore>,
}

/// Counts something as in progress until it is dropped.
#[derive(Default)]
pub struct Permit {
    _permit: Option<OwnedSemaphorePermit>,
    _account: Account,
}

impl Account {
    fn limited() -> Self {
        // Limits on requests in progress bound memory only if finished requests release theirs. The setting costs idle
        // memory, so it is not made at startup.
        sys::allocator::retain_only_below(LARGE_BUFFER_BYTES);

        Self(Some(Arc::new(Usage {
            refilled_at: Mutex::new(Instant::now()),
            turn: Arc::new(Semaphore::new(1)),
            small_requests: Arc::new(Semaphore::new(SMALL_REQUESTS)),
            large_request: Arc::new(Semaphore::new(1)),
            watches: Arc::new(Semaphore::new(WATCHES)),
        })))
    }

    fn is_in_use(&self) -> bool {
        self.0.as_ref().is_some_and(|it| Arc::strong_count(it) > 1 || *it.refilled_at.lock() > Instant::now())
    }

    /// Waits until another request may be decoded.
    pub async fn start_request(&self, is_large: bool) -> Permit {
        let Some(usage) = &self.0 else { return Permit::default() };
        self.acquire(if is_large { &usage.large_request } else { &usage.small_requests }).await
    }

    /// Waits for the account's only turn to use a thread or lock that all users share.
    pub(crate) async fn turn(&self) -> Permit {
        let Some(usage) = &self.0 else { return Permit::default() };
        self.acquire(&usage.turn).await
    }

    async fn acquire(&self, semaphore: &Arc<Semaphore>) -> Permit {
        let permit = semaphore.clone().acquire_owned().await.ok();
        self.pace().await;
        Permit { _permit: permit, _account: self.clone() }
    }

    /// Adds `weight` to the open watches, unless they would exceed [`WATCHES`].
    pub(crate) fn try_watch(&self, weight: usize) -> Option<Permit> {
        let Some(usage) = &self.0 else { return Some(Permit::default()) };
        let permit = usage.watches.clone().try_acquire_many_owned(u32::try_from(weight).ok()?).ok()?;
        Some(Permit { _permit: Some(permit), _account: self.clone() })
    }

    /// Waits while the account has used more than its share.
    pub async fn pace(&self) {
        while let Some(pause) = self.pause() {
            tokio::time::sleep(pause + EXTRA_PAUSE).await;
        }
    }

    fn pause(&self) -> Option<Duration> {
        self.0.as_ref()?.refilled_at.lock().checked_duration_since(Instant::now() + BURST * SHARE)
    }

    /// Charges `cpu_time` to the account.
    pub(crate) fn charge(&self, cpu_time: Duration) {
        let Some(usage) = &self.0 else { return };
        let mut refilled_at = usage.refilled_at.lock();
        *refilled_at = Instant::now().max(*refilled_at) + cpu_time * SHARE;
    }

    /// Runs `work` and charges for it. Returns its result and the CPU time that was charged.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        if self.0.is_none() {
            return (work(), Duration::ZERO);
        }

        let start = thread_cpu_time();
        let result = work();
        let used = thread_cpu_time().saturating_sub(start);
        self.charge(used);
        (result, used)
    }

    /// Charges for each poll of `future`. It never pauses the future, which may hold something that others need.
    pub fn meter<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let account = self.clone();
        let mut future = Box::pin(future);
        std::future::poll_fn(move |cx| account.measure(|| future.as_mut().poll(cx)).0)
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_the_user_that_exceeds_its_burst_waits() {
        let accounts = Accounts::default();
        accounts.of("eve").charge(BURST * 100);
        accounts.of("ann").charge(BURST / 2);

        assert!(accounts.of("eve").turn().now_or_never().is_none());
        assert!(accounts.of("ann").turn().now_or_never().is_some());
    }

    #[tokio::test]
    async fn large_request_delays_only_large_requests_of_its_user() {
        let accounts = Accounts::default();
        let start = |user: &str, is_large| accounts.of(user).start_request(is_large).now_or_never();
        let first = start("eve", true).unwrap();

        assert!(start("ann", true).is_some());
        assert!(start("eve", false).is_some());
        assert!(start("eve", true).is_none());
        drop(first);
        assert!(start("eve", true).is_some());
    }
}
