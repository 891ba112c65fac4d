//! A thread-safe wrapper around [`Budgets`] that uses the real clock.

use std::time::{Duration, Instant};

use model::NodeId;
use parking_lot::Mutex;
use tonic::Status;

use crate::nodes::worker_input::{Account, Budgets};

/// Rate limits for workers. They are kept in the leader's memory and persist across sessions.
pub struct Throttle {
    start: Instant,
    budgets: Mutex<Budgets>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { start: Instant::now(), budgets: Mutex::default() }
    }
}

impl Throttle {
    /// Charges a write of `bytes` to the account's rate limit, or returns how long to wait. See [`Budgets::try_spend`].
    pub fn try_spend(&self, account: Account, bytes: usize) -> Result<(), Duration> {
        self.budgets.lock().try_spend(account, bytes, self.start.elapsed())
    }

    /// Charges a new session or a certificate renewal to the rate limit of `node`.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the rate limit is exceeded. The node retries automatically.
    pub fn admit_request(&self, node: NodeId, bytes: usize) -> Result<(), Status> {
        self.try_spend(Account::Requests(node), bytes).map_err(|wait| {
            Status::resource_exhausted(format!(
                "rate limit exceeded: node {node} sends too many requests: retry in {wait:.0?}"
            ))
        })
    }
}
