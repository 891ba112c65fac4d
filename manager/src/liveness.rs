//! The state machine for node heartbeat deadlines: `step(machine, event, now)`. The caller supplies a monotonic time.
//! Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ClusterSpec, NodeId};

/// The number of heartbeats that an agent sends per timeout period.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;

/// Returns the interval between an agent's heartbeats for the given heartbeat timeout.
pub fn heartbeat_interval(timeout: Duration) -> Duration {
    timeout / HEARTBEATS_PER_TIMEOUT
}

/// The safety margin that [`fencing_delay`] adds to the lease and the stop grace period. A deposed leader may renew
/// leases for a second before it notices, and a killed process takes a moment to exit.
const SAFETY_MARGIN: Duration = Duration::from_secs(2);
/// The divisor for the clock drift allowance. 100 assumes that the clock rates of two machines differ by less than 1%.
const CLOCK_DRIFT_DIVISOR: u32 = 100;

/// Returns how long after a node's last heartbeat its singleton containers, which need a lease, are guaranteed to have
/// stopped. `grace` is their stop grace period.
pub fn fencing_delay(lease: Duration, grace: Duration) -> Duration {
    let run = lease.saturating_add(grace);
    run.saturating_add(run / CLOCK_DRIFT_DIVISOR).saturating_add(SAFETY_MARGIN)
}

/// The time of each node's last heartbeat. A new leader starts with no entries, so all deadlines restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liveness {
    /// How long a node may go without a heartbeat before it is down.
    timeout: Duration,
    /// The time by which all leases granted under an earlier timeout have expired.
    old_leases_expire_at: Duration,
    /// When the timeout was last shortened. Until then, agents sent heartbeats at a longer interval.
    shortened_at: Duration,
    last_heartbeat: BTreeMap<NodeId, Duration>,
    /// The nodes that are not down, oldest heartbeat first.
    order: BTreeSet<(Duration, NodeId)>,
    /// Nodes whose machine responds but whose daemon does not.
    hung: BTreeSet<NodeId>,
}

impl Default for Liveness {
    fn default() -> Self {
        let (old_leases_expire_at, shortened_at, last_heartbeat, order, hung) = Default::default();
        Self {
            timeout: ClusterSpec::default().heartbeat,
            old_leases_expire_at,
            shortened_at,
            last_heartbeat,
            order,
            hung,
        }
    }
}

/// An input to the liveness state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The node exists in the state. This starts its deadline if it has none yet.
    Known(NodeId),
    /// The node opened a session or sent a message.
    Heartbeat(NodeId),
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
        Event::Known(node) if liveness.last_heartbeat.contains_key(&node) => Vec::new(),
        Event::Known(node) | Event::Heartbeat(node) => {
            if let Some(before) = liveness.last_heartbeat.insert(node, now) {
                liveness.order.remove(&(before, node));
            }
            liveness.order.insert((now, node));
            Vec::new()
        }
        Event::Tick => {
            let is_late = |(at, _): &(Duration, NodeId)| liveness.shortened_at.max(*at) + liveness.timeout <= now;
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
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Changes the heartbeat timeout, and records when leases granted under the old timeout expire.
    pub fn set_timeout(&mut self, timeout: Duration, now: Duration) {
        self.old_leases_expire_at = self.old_leases_expire_at.max(now + self.timeout);
        if timeout < self.timeout {
            self.shortened_at = now;
        }
        self.timeout = timeout;
    }

    /// Returns the longest lease that a node may hold, given the time of its last heartbeat. The lease is measured from
    /// that heartbeat.
    pub fn max_lease(&self, last_heartbeat: Duration) -> Duration {
        self.timeout.max(self.old_leases_expire_at.saturating_sub(last_heartbeat))
    }

    /// Replaces the set of nodes whose daemon is hung.
    pub fn set_hung(&mut self, nodes: BTreeSet<NodeId>) {
        self.hung = nodes;
    }

    /// Returns whether the node's daemon is running but unresponsive.
    pub fn is_hung(&self, node: NodeId) -> bool {
        self.hung.contains(&node)
    }

    /// Returns the nearest heartbeat deadline.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| self.shortened_at.max(*at) + self.timeout)
    }

    /// Returns the time since the node's last heartbeat. Time before this leader's term is not counted.
    pub fn since_heartbeat(&self, node: NodeId, now: Duration) -> Duration {
        self.last_heartbeat.get(&node).map_or(Duration::ZERO, |at| now.saturating_sub(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_down_after_heartbeat_timeout() {
        let (mut liveness, node) = (Liveness::default(), NodeId::from_random(1));
        step(&mut liveness, Event::Known(node), Duration::ZERO);
        step(&mut liveness, Event::Heartbeat(node), Duration::from_secs(10));
        step(&mut liveness, Event::Known(node), Duration::from_secs(20));
        assert_eq!(liveness.next_deadline(), Some(Duration::from_secs(15)));
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(14)), []);
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(15)), [Down(node)]);
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(99)), []);
        assert_eq!(
            (liveness.next_deadline(), liveness.since_heartbeat(node, Duration::from_secs(99))),
            (None, Duration::from_secs(89))
        );
        step(&mut liveness, Event::Heartbeat(node), Duration::from_secs(100));
        assert_eq!(step(&mut liveness, Event::Tick, Duration::from_secs(105)), [Down(node)]);
    }

    #[test]
    fn shorter_timeout_counts_from_the_change() {
        let (mut liveness, node, seconds) = (Liveness::default(), NodeId::from_random(1), Duration::from_secs);
        liveness.set_timeout(seconds(60), seconds(0));
        step(&mut liveness, Event::Heartbeat(node), seconds(1));
        liveness.set_timeout(seconds(5), seconds(20));
        assert_eq!(liveness.next_deadline(), Some(seconds(25)));
        assert_eq!(step(&mut liveness, Event::Tick, seconds(24)), []);
        assert_eq!(step(&mut liveness, Event::Tick, seconds(25)), [Down(node)]);
    }

    #[test]
    fn shortening_timeout_does_not_shorten_existing_leases() {
        let (mut liveness, seconds) = (Liveness::default(), Duration::from_secs);
        liveness.set_timeout(seconds(60), seconds(1));
        assert_eq!(liveness.max_lease(seconds(6)), seconds(60));
        liveness.set_timeout(seconds(20), seconds(10));
        liveness.set_timeout(seconds(5), seconds(11));
        // Leases granted before the change last until 70 s. Later leases do not extend beyond that, except by the new
        // timeout.
        assert_eq!((liveness.timeout(), liveness.max_lease(seconds(10))), (seconds(5), seconds(60)));
        assert_eq!(
            [30, 65, 99].map(|last_heartbeat| liveness.max_lease(seconds(last_heartbeat))),
            [40, 5, 5].map(seconds)
        );
        // 15 s for the lease and grace period, plus 1% clock drift, plus the safety margin.
        assert_eq!(fencing_delay(seconds(5), seconds(10)), Duration::from_millis(17_150));
    }
}
