//! Distinguishes an outage, in which the cluster had no leader with a quorum, from an ordinary election.

use std::time::{Duration, Instant};

/// The longest gap in leadership that is not an outage. It allows for several rounds of an election.
const LONGEST_ELECTION: Duration = Duration::from_secs(5);

/// What this manager has seen of the cluster's leadership since it started.
#[derive(Debug, Default)]
pub struct OutageTracker {
    /// When the cluster last had a leader.
    led_at: Option<Instant>,
    ended_at: Option<Instant>,
}

impl OutageTracker {
    /// Records a message from another leader.
    pub fn follow(&mut self, at: Instant) {
        *self = Self { led_at: Some(at), ended_at: None };
    }

    /// Records that a quorum confirmed this manager as the leader. A sole voter needs no regular confirmation.
    pub fn lead(&mut self, at: Instant, is_sole_voter: bool) {
        if self.led_at.is_none_or(|before| !is_sole_voter && at > before + LONGEST_ELECTION) {
            self.ended_at = Some(at);
        }
        self.led_at = self.led_at.max(Some(at));
    }

    /// Returns when the last outage ended, if no other manager has led since.
    pub fn ended_at(&self) -> Option<Instant> {
        self.ended_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cold_start_and_returning_quorum_end_an_outage_but_an_election_does_not() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut outages = OutageTracker::default();

        outages.lead(at(0), true);
        outages.lead(at(100), true);
        outages.lead(at(101), false);
        assert_eq!(outages.ended_at(), Some(at(0)), "cold start");

        outages.lead(at(200), false);
        assert_eq!(outages.ended_at(), Some(at(200)), "the leader regains its quorum");

        outages.follow(at(300));
        outages.lead(at(303), false);
        assert_eq!(outages.ended_at(), None, "the previous leader crashed");

        outages.follow(at(400));
        outages.lead(at(420), false);
        assert_eq!(outages.ended_at(), Some(at(420)), "a follower is elected when the quorum returns");
    }
}
