//! The state machine for node heartbeat deadlines: `step(machine, event, now)`. The caller supplies a monotonic time.
//! Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{ClusterSpec, NodeId};

use crate::scheduling::timing::heartbeat_interval;

/// The time of each node's last heartbeat. A new leader starts with no entries, so all deadlines restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liveness {
    /// How long a node may go without a heartbeat before it is down.
    timeout: Duration,
    /// The time by which all leases granted under an earlier timeout have expired.
    old_leases_expire_at: Duration,
    /// When the timeout was last shortened. Until then, agents sent heartbeats at a longer interval.
    shortened_at: Duration,
    /// The longest timeout of this term. Changing the timeout repeatedly cannot postpone a deadline beyond it.
    longest_timeout: Duration,
    /// When deadlines last restarted because the leader had stalled.
    resumed_at: Duration,
    last_heartbeat: BTreeMap<NodeId, Duration>,
    /// The nodes that are not down, oldest heartbeat first.
    order: BTreeSet<(Duration, NodeId)>,
    /// Nodes whose machine responds but whose daemon does not.
    hung: BTreeSet<NodeId>,
    /// The nodes that have a deadline, but have sent no heartbeat in this term.
    unheard: BTreeSet<NodeId>,
    /// When this leader ended a period in which the cluster had no leader with a quorum.
    outage_ended_at: Option<Duration>,
}

impl Default for Liveness {
    fn default() -> Self {
        let (old_leases_expire_at, shortened_at, last_heartbeat, order, hung) = Default::default();
        Self {
            timeout: ClusterSpec::default().heartbeat,
            old_leases_expire_at,
            shortened_at,
            longest_timeout: ClusterSpec::default().heartbeat,
            resumed_at: Duration::ZERO,
            last_heartbeat,
            order,
            hung,
            unheard: BTreeSet::new(),
            outage_ended_at: None,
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
    /// The leader runs the check that [`Liveness::next_check`] planned for `due`. If it is late, heartbeats may be
    /// waiting unread, so all deadlines restart. That happens at most once while any node stays silent.
    Woke { due: Duration },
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
            if event == Event::Known(node) {
                liveness.unheard.insert(node);
            } else {
                liveness.unheard.remove(&node);
            }

            if let Some(before) = liveness.last_heartbeat.insert(node, now) {
                liveness.order.remove(&(before, node));
            }
            liveness.order.insert((now, node));
            Vec::new()
        }
        Event::Woke { due } => {
            let has_stalled = now.saturating_sub(due) > heartbeat_interval(liveness.timeout) / 2;
            if has_stalled && liveness.order.first().is_some_and(|(at, _)| *at >= liveness.resumed_at) {
                liveness.resumed_at = now;
            }
            Vec::new()
        }
        Event::Tick => {
            let mut late = Vec::new();
            while liveness.next_deadline().is_some_and(|at| at <= now)
                && let Some((_, node)) = liveness.order.pop_first()
            {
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
        self.longest_timeout = self.longest_timeout.max(timeout);
    }

    /// Records a lease. A session may see a longer timeout in the state before [`Self::set_timeout`] is called.
    pub fn record_lease(&mut self, duration: Duration, now: Duration) {
        if duration > self.timeout {
            self.old_leases_expire_at = self.old_leases_expire_at.max(now + duration);
        }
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

    /// Records that the cluster had no leader with a quorum until `at`.
    pub fn end_outage(&mut self, at: Duration) {
        self.outage_ended_at = Some(at);
    }

    /// Returns how long the node had been silent when the last outage ended, as far as this leader knows. Returns
    /// `None` if there was no outage, or the node has sent a heartbeat since.
    pub fn silence_in_outage(&self, node: NodeId) -> Option<Duration> {
        let silence = self.since_heartbeat(node, self.outage_ended_at?);
        (!silence.is_zero() || self.unheard.contains(&node)).then_some(silence)
    }

    /// Returns the nearest heartbeat deadline.
    pub fn next_deadline(&self) -> Option<Duration> {
        let since = self.order.first()?.0.max(self.resumed_at);
        Some((self.shortened_at.max(since) + self.timeout).min(since + self.longest_timeout))
    }

    /// Returns when to check the deadlines next. One check comes a heartbeat interval early, so that any stall that
    /// could make a healthy node miss its deadline delays a check noticeably.
    pub fn next_check(&self, now: Duration) -> Option<Duration> {
        let deadline = self.next_deadline()?;
        let early = deadline.saturating_sub(heartbeat_interval(self.timeout));
        Some(if early > now { early } else { deadline })
    }

    /// Returns the time since the node's last heartbeat. Time before this leader's term is not counted.
    pub fn since_heartbeat(&self, node: NodeId, now: Duration) -> Duration {
        self.last_heartbeat.get(&node).map_or(Duration::ZERO, |at| now.saturating_sub(*at))
    }
}

#[cfg(test)]
mod tests {
    use model::{Cluster, ClusterId, Meta, Node, NodeState, Timestamp};

    use super::*;
    use crate::scheduling::timing::{Timing, fencing_delay, longest_lease};
    use crate::state::State;

    #[test]
    fn node_is_down_after_heartbeat_timeout() {
        let mut liveness = Liveness::default();
        let node = NodeId::from_random(1);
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
    fn repeated_timeout_changes_do_not_postpone_a_deadline() {
        let mut liveness = Liveness::default();
        let seconds = Duration::from_secs;
        step(&mut liveness, Event::Heartbeat(NodeId::from_random(1)), seconds(0));
        for now in 1..15 {
            liveness.set_timeout(seconds(15), seconds(now));
            liveness.set_timeout(seconds(5), seconds(now));
        }
        assert_eq!(liveness.next_deadline(), Some(seconds(15)));
        liveness.record_lease(seconds(30), seconds(20));
        assert_eq!(liveness.max_lease(seconds(20)), seconds(30));
    }

    #[test]
    fn timeout_follows_cluster_size_and_leases_outlast_a_removal() {
        let mut state = State::default();
        let id = NodeId::from_random;
        state.cluster = Some(Cluster::new(ClusterId::from_random(1), Meta::default(), Vec::new()).into());
        let timeout = |state: &State| Timing::of(state).heartbeat_timeout.as_secs();
        for node in (1..=251).map(id) {
            state.nodes.insert(node, Node::new(node, Meta::default(), Default::default(), NodeState::Down));
        }

        assert_eq!(timeout(&state), 15);
        state.nodes.modify(id(1), |node| node.state = NodeState::Unknown);
        assert_eq!(timeout(&state), 5);
        state.nodes.remove(&id(1));
        state.cluster_mut().removed.insert(id(1), Timestamp(9));
        assert_eq!((timeout(&state), longest_lease(&state, Timestamp(1)).as_secs()), (5, 15));
        assert_eq!(Timing::for_size(&state, usize::MAX).heartbeat_timeout.as_secs(), 30);

        state.cluster_mut().spec.heartbeat = Duration::from_secs(60);
        assert_eq!(Timing::for_size(&state, usize::MAX).heartbeat_timeout.as_secs(), 60);
    }

    #[test]
    fn shorter_timeout_counts_from_the_change() {
        let mut liveness = Liveness::default();
        let node = NodeId::from_random(1);
        let seconds = Duration::from_secs;
        liveness.set_timeout(seconds(60), seconds(0));
        step(&mut liveness, Event::Heartbeat(node), seconds(1));
        liveness.set_timeout(seconds(5), seconds(20));
        assert_eq!(liveness.next_deadline(), Some(seconds(25)));
        assert_eq!(step(&mut liveness, Event::Tick, seconds(24)), []);
        assert_eq!(step(&mut liveness, Event::Tick, seconds(25)), [Down(node)]);
    }

    #[test]
    fn shortening_timeout_does_not_shorten_existing_leases() {
        let mut liveness = Liveness::default();
        let seconds = Duration::from_secs;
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
