//! Rate limits for Raft log writes caused by workers. Each account has a token bucket, implemented with the generic
//! cell rate algorithm (GCRA), which stores a single timestamp per account.

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;

/// The time budget that one write uses up, which limits an account to 20 writes per second.
const PER_WRITE: Duration = Duration::from_millis(50);
/// The time budget that one byte uses up, which limits an account to 250 kB per second.
const PER_BYTE: Duration = Duration::from_micros(4);
/// The time budget that an account may use in one burst, equal to 200 writes or 2.5 MB.
const BURST: Duration = Duration::from_secs(10);
/// How much faster [`Account::Joins`] refills, because the whole cluster shares it. The burst is also 200 writes.
const JOIN_SPEEDUP: u32 = 10;

/// The rate limit bucket that a write is charged to. A node has separate buckets, so that it can still reconnect after
/// sending many updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    /// A node's task statuses.
    Statuses(NodeId),
    /// A node's description updates.
    Descriptions(NodeId),
    /// A node's new sessions and certificate renewals.
    Requests(NodeId),
    /// All join requests that use the worker token, from any node.
    Joins,
}

/// The rate limit state of all accounts that have been charged recently.
#[derive(Debug, Clone, Default)]
pub struct Budgets {
    refilled_at: BTreeMap<Account, Duration>,
    /// The number of accounts above which the refilled ones are dropped.
    prune_above: usize,
}

impl Budgets {
    /// Charges one write of `bytes` to `account`. `now` is monotonic time.
    ///
    /// # Errors
    /// If the budget is used up, charges nothing and returns the time to wait before retrying.
    pub fn try_spend(&mut self, account: Account, bytes: usize, now: Duration) -> Result<(), Duration> {
        if self.refilled_at.len() > self.prune_above {
            self.refilled_at.retain(|_, until| *until > now);
            self.prune_above = 2 * self.refilled_at.len();
        }

        let until = self.refilled_at.entry(account).or_default();
        let speedup = if account == Account::Joins { JOIN_SPEEDUP } else { 1 };
        let wait = until.saturating_sub(now + BURST / speedup);
        if !wait.is_zero() {
            return Err(wait);
        }

        *until = now.max(*until) + PER_WRITE / speedup + PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_have_a_burst_of_200_and_then_200_per_second() {
        let mut budgets = Budgets::default();
        let mut admitted = |now| (0..999).filter(|_| budgets.try_spend(Account::Joins, 0, now).is_ok()).count();
        assert_eq!([0, 500].map(|millis| admitted(Duration::from_millis(millis))), [201, 100]);
    }
}
