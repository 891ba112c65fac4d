//! Protects a leader from packet loss on slow links. Pure.
//!
//! TCP needs about two round trips to repeat a lost packet, and twice as long for each further loss. That can outlast
//! openraft's leader lease, which is fixed. Managers therefore also refuse pre-votes for ten round trips after they
//! last had contact with a leader. On a LAN, that ends long before the lease does.

use std::time::Duration;

/// The number of round trips for which a silent leader keeps its support. It covers two losses in a row.
const GRACE_ROUND_TRIPS: u32 = 10;
/// The longest that a link can delay an election.
const GRACE_MAX: Duration = Duration::from_secs(3);
/// How much one sample can raise the estimate. Load, loss and reconnecting make single heartbeats slow.
const RISE_MAX: Duration = Duration::from_millis(25);

/// An estimate of the time that a heartbeat and its response take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundTrip(Duration);

impl RoundTrip {
    /// Converts the value in a Raft message.
    pub fn from_millis(millis: u32) -> Self {
        Self(Duration::from_millis(millis.into()))
    }

    /// Returns the value for a Raft message.
    pub fn as_millis(self) -> u32 {
        u32::try_from(self.0.as_millis()).unwrap_or(u32::MAX)
    }

    /// Adds a sample. The estimate falls immediately, and rises slowly.
    pub fn record(&mut self, sample: Duration) {
        self.0 = sample.min(self.0 + RISE_MAX);
    }

    /// Returns for how long after the last contact with a leader pre-votes are refused.
    pub fn leader_grace(self) -> Duration {
        (self.0 * GRACE_ROUND_TRIPS).min(GRACE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grace_after(samples_ms: &[u64]) -> Duration {
        let mut round_trip = RoundTrip::default();
        for sample in samples_ms {
            round_trip.record(Duration::from_millis(*sample));
        }
        round_trip.leader_grace()
    }

    #[test]
    fn only_a_slow_link_outlasts_the_leader_lease() {
        let lease = Duration::from_millis(700);
        assert!(grace_after(&[1, 1, 500, 500]) < lease);
        assert!(grace_after(&[500, 500, 500, 500, 1]) < lease);
        assert_eq!(grace_after(&[200; 10]), Duration::from_secs(2));
        assert_eq!(RoundTrip::from_millis(u32::MAX).leader_grace(), GRACE_MAX);
    }
}
