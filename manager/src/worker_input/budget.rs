//! Rate limits for Raft log writes caused by workers: a token bucket per account, stored as a deadline (GCRA).

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;

/// The cost of one write: 20 writes per second.
const PER_WRITE: Duration = Duration::from_millis(50);
/// The cost of one byte: 250 kB per second.
const PER_BYTE: Duration = Duration::from_micros(4);
/// The burst allowance of an account: 200 writes, or 2.5 MB.
const BURST: Duration = Duration::from_secs(10);

/// The account that a write is charged to. The accounts are separate so that a busy node can still reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    /// A node's task statuses.
    Statuses(NodeId),
    /// A node's description updates.
    Descriptions(NodeId),
    /// A node's new sessions and certificate renewals.
    Requests(NodeId),
    /// All joins with the worker token.
    Joins,
}

/// The rate limit state of all accounts that have been charged recently.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    paid_until: BTreeMap<Account, Duration>,
}

impl Budgets {
    /// Charges one write of `bytes` to `account`. `now` is monotonic time.
    ///
    /// # Errors
    /// If the budget is used up, charges nothing and returns the time to wait before retrying.
    pub fn try_spend(&mut self, account: Account, bytes: usize, now: Duration) -> Result<(), Duration> {
        if !self.paid_until.contains_key(&account) {
            self.paid_until.retain(|_, until| *until > now);
        }
        let until = self.paid_until.entry(account).or_default();
        let wait = until.saturating_sub(now + BURST);
        if !wait.is_zero() {
            return Err(wait);
        }
        *until = now.max(*until) + PER_WRITE + PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        Ok(())
    }
}
