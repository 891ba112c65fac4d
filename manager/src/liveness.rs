//! The state machine for node heartbeat deadlines: `step(machine, event, now)`. The caller supplies a monotonic time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ClusterSpec, NodeId};

/// The number of heartbeats that an agent sends per timeout period.
const BEATS: u32 = 3;

/// Returns the interval between an agent's heartbeats for the given heartbeat timeout.
pub fn period(patience: Duration) -> Duration {
    patience / BEATS
}

/// Safety margin on top of a lease and the stop grace period. A deposed leader may renew leases for a second before it
/// notices, and a killed process takes a moment to exit.
const SLACK: Duration = Duration::from_secs(2);
/// The clock rates of two machines are assumed to differ by less than one part in this number.
const DRIFT: u32 = 100;

/// Returns how long after a node's last heartbeat its lease-bound containers are guaranteed to have stopped. `grace` is
/// their stop grace period.
pub fn lapse(lease: Duration, grace: Duration) -> Duration {
    let run = lease.saturating_add(grace);
    run.saturating_add(run / DRIFT).saturating_add(SLACK)
}

/// The time of each node's last heartbeat. A new leader starts with no entries, so all deadlines restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liveness {
    /// How long a node may go without a heartbeat before it is down.
    patience: Duration,
    /// The time by which all leases granted under an earlier timeout have expired.
    ended: Duration,
    heard: BTreeMap<NodeId, Duration>,
    /// The nodes that are not down, oldest heartbeat first.
    order: BTreeSet<(Duration, NodeId)>,
    /// Nodes whose machine responds but whose daemon does not.
    standing: BTreeSet<NodeId>,
}

impl Default for Liveness {
    fn default() -> Self {
        let (ended, heard, order, standing) = Default::default();
        Self { patience: ClusterSpec::default().heartbeat, ended, heard, order, standing }
    }
}

/// An input to the liveness state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The node exists in the state. This starts its deadline if it has none yet.
    Known(NodeId),
    /// The node opened a session or sent a message.
    Heard(NodeId),
    /// Time has passed.
    Tick,
}

/// A node whose deadline has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Down(pub NodeId);

/// Processes one event and returns the nodes that have just missed their deadline. `now` is the time since an arbitrary
/// fixed point.
pub fn step(liveness: &mut Liveness, event: Event, now: Duration) -> Vec<Down> {
    match event {
        Event::Known(node) if liveness.heard.contains_key(&node) => Vec::new(),
        Event::Known(node) | Event::Heard(node) => {
            if let Some(before) = liveness.heard.insert(node, now) {
                liveness.order.remove(&(before, node));
            }
            liveness.order.insert((now, node));
            Vec::new()
        }
        Event::Tick => {
            let is_late = |(at, _): &(Duration, NodeId)| *at + liveness.patience <= now;
            let mut late = Vec::new();
            while let Some((at, node)) = liveness.order.first().copied().filter(is_late) {
                liveness.order.remove(&(at, node));
                late.push(Down(node));
            }
            late
        }
    }
}

impl Liveness {
    /// Returns how long a node may go without a heartbeat.
    pub fn patience(&self) -> Duration {
        self.patience
    }

    /// Changes the heartbeat timeout, and records when leases granted under the old timeout expire.
    pub fn be_patient(&mut self, patience: Duration, now: Duration) {
        self.ended = self.ended.max(now + self.patience);
        self.patience = patience;
    }

    /// Returns the longest lease that a node may hold, measured from its last heartbeat at the given time.
    pub fn lease(&self, heard: Duration) -> Duration {
        self.patience.max(self.ended.saturating_sub(heard))
    }

    /// Replaces the set of nodes whose daemon is hung.
    pub fn stand_still(&mut self, nodes: BTreeSet<NodeId>) {
        self.standing = nodes;
    }

    /// Returns whether the node's daemon is running but unresponsive.
    pub fn stands_still(&self, node: NodeId) -> bool {
        self.standing.contains(&node)
    }

    /// Returns the nearest heartbeat deadline.
    pub fn next(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| *at + self.patience)
    }

    /// Returns the time since the node's last heartbeat. Time before this leader's term is not counted.
    pub fn silence(&self, node: NodeId, now: Duration) -> Duration {
        self.heard.get(&node).map_or(Duration::ZERO, |at| now.saturating_sub(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_silent_for_too_long_is_down() {
        let (mut liveness, node) = (Liveness::default(), NodeId::from_random(1));
        step(&mut liveness, Event::Known(node), Duration::ZERO);
        step(&mut liveness, Event::Heard(node), Duration::from_secs(10));
        step(&mut liveness, Event::Known(node), Duration::from_secs(20));
        assert_eq!(liveness.next(), Some(Duration::from_secs(15)));
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(14)), []);
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(15)), [Down(node)]);
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(99)), []);
        assert_eq!((liveness.next(), liveness.silence(node, Duration::from_secs(99))), (None, Duration::from_secs(89)));
        step(&mut liveness, Event::Heard(node), Duration::from_secs(100));
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(105)), [Down(node)]);
    }

    #[test]
    fn leases_of_before_outlive_a_shorter_patience() {
        let (mut liveness, seconds) = (Liveness::default(), Duration::from_secs);
        liveness.be_patient(seconds(60), seconds(1));
        assert_eq!(liveness.lease(seconds(6)), seconds(60));
        liveness.be_patient(seconds(20), seconds(10));
        liveness.be_patient(seconds(5), seconds(11));
        // Leases granted before the change last until 70 s. Later leases do not extend beyond that, except by the new
        // timeout.
        assert_eq!((liveness.patience(), liveness.lease(seconds(10))), (seconds(5), seconds(60)));
        assert_eq!([30, 65, 99].map(|heard| liveness.lease(seconds(heard))), [40, 5, 5].map(seconds));
        // 15 s for the lease and grace period, plus 1% clock drift, plus the safety margin.
        assert_eq!(lapse(seconds(5), seconds(10)), Duration::from_millis(17_150));
    }
}
