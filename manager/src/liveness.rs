//! Whether nodes are heard of. `step(machine, event, now)`; time is a count that only goes forward, whoever holds it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ClusterSpec, NodeId};

/// So many times an agent says that it lives, within the time after which it is down.
const BEATS: u32 = 3;

/// Time between two heartbeats of an agent that is down when it is not heard of for `patience`.
pub fn period(patience: Duration) -> Duration {
    patience / BEATS
}

/// Besides its lease and the time that a container is given to end: a leader that no longer leads may renew leases for a second before it
/// notices, and what is killed takes a moment to go.
const SLACK: Duration = Duration::from_secs(2);
/// Clocks of two machines differ by less than one part in so many.
const DRIFT: u32 = 100;

/// How long after a node was last heard of no container runs there any more that needs its lease, and has `grace` to end.
pub fn lapse(lease: Duration, grace: Duration) -> Duration {
    let run = lease.saturating_add(grace);
    run.saturating_add(run / DRIFT).saturating_add(SLACK)
}

/// When each node was last heard of. A new leader begins with an empty one, and every deadline afresh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liveness {
    /// How long a node may be silent.
    patience: Duration,
    /// Leases that were given for another time have ended then.
    ended: Duration,
    heard: BTreeMap<NodeId, Duration>,
    /// Those that are not down, the one that was heard of first before all others.
    order: BTreeSet<(Duration, NodeId)>,
    /// Those whose machines answer while their daemons do not.
    standing: BTreeSet<NodeId>,
}

impl Default for Liveness {
    fn default() -> Self {
        let (ended, heard, order, standing) = Default::default();
        Self { patience: ClusterSpec::default().heartbeat, ended, heard, order, standing }
    }
}

/// What happens to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// It is in the state, heard of or not.
    Known(NodeId),
    /// Its session began or it said something.
    Heard(NodeId),
    /// Time has passed.
    Tick,
}

/// A node whose deadline has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Down(pub NodeId);

/// One move; `now` is the time since some fixed moment.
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
    /// How long a node may be silent.
    pub fn patience(&self) -> Duration {
        self.patience
    }

    /// From now on a node may be silent for so long.
    pub fn be_patient(&mut self, patience: Duration, now: Duration) {
        self.ended = self.ended.max(now + self.patience);
        self.patience = patience;
    }

    /// How long after a node was last heard of, at this time, it may have had a lease.
    pub fn lease(&self, heard: Duration) -> Duration {
        self.patience.max(self.ended.saturating_sub(heard))
    }

    /// The daemons of these nodes, and of no others, are there and say nothing.
    pub fn stand_still(&mut self, nodes: BTreeSet<NodeId>) {
        self.standing = nodes;
    }

    /// Whether a node's daemon is there and says nothing.
    pub fn stands_still(&self, node: NodeId) -> bool {
        self.standing.contains(&node)
    }

    /// The nearest deadline.
    pub fn next(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| *at + self.patience)
    }

    /// How long a node has not been heard of; nothing is known of the time before this leader.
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
        // Whoever was heard of before has one until 70 s, and whoever is heard of later has no longer one.
        assert_eq!((liveness.patience(), liveness.lease(seconds(10))), (seconds(5), seconds(60)));
        assert_eq!([30, 65, 99].map(|heard| liveness.lease(seconds(heard))), [40, 5, 5].map(seconds));
        // 15 s to lapse and to end, a hundredth for the clocks, and the slack.
        assert_eq!(lapse(seconds(5), seconds(10)), Duration::from_millis(17_150));
    }
}
