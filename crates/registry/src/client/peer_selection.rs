//! Decides which nodes to query for an image after others have failed to deliver it. Pure.
//!
//! Nodes are tried in the order in which they report having the image, and a hostile worker can always respond first.
//! After a failure, the failed nodes are therefore excluded and the managers are queried next. When no other node is
//! left, nodes that were merely slow are retried with a lower minimum rate, because the bottleneck may be this node's
//! own link.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The lowest download rate that is accepted from a peer node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinimumRate {
    /// The minimum rate. Must not be zero.
    pub bytes_per_second: u32,
    /// How long a download may lag behind the minimum rate before it is aborted.
    pub grace: Duration,
}

/// The initial minimum rate, followed by the rates used after each round in which a node was too slow.
const RATES: [MinimumRate; 3] = [
    MinimumRate { bytes_per_second: 256 << 10, grace: Duration::from_secs(10) },
    MinimumRate { bytes_per_second: 16 << 10, grace: Duration::from_secs(30) },
    MinimumRate { bytes_per_second: 1 << 10, grace: Duration::from_secs(120) },
];
/// Successive delays before querying again when some nodes did not respond. Those nodes may be starting, or may not
/// know yet that this node has joined.
const DELAYS: [Duration; 3] = [Duration::from_millis(300), Duration::from_secs(1), Duration::from_secs(3)];
/// Maximum number of rounds with failed downloads. Without a limit, a local failure such as a full disk would be
/// retried with every node.
const ROUNDS_MAX: usize = 8;

/// A node that claimed to have the image and did not deliver it.
#[derive(Clone, Copy, Debug)]
pub struct PeerFailure {
    pub address: SocketAddr,
    /// Whether the node fell below the minimum rate.
    pub was_slow: bool,
}

/// The next step after a round that did not deliver the image.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Query the current candidate nodes.
    Query,
    /// Wait, then query the nodes and the registry again.
    Wait(Duration),
    GiveUp,
}

/// The state of the search for one image among the cluster's nodes.
#[derive(Debug, Default)]
pub struct Search {
    excluded: BTreeSet<SocketAddr>,
    /// The excluded nodes that were only slow and will be retried.
    slow: BTreeSet<SocketAddr>,
    managers_only: bool,
    /// Index into [`RATES`].
    rate: usize,
    rounds: usize,
    delays: usize,
}

impl Search {
    /// Returns whether the node at `address` should be queried in this round.
    pub fn is_candidate(&self, address: SocketAddr, is_manager: bool) -> bool {
        !self.excluded.contains(&address) && (is_manager || !self.managers_only)
    }

    /// Returns the minimum rate for this round.
    pub fn minimum_rate(&self) -> MinimumRate {
        RATES[self.rate]
    }

    /// Returns whether any node has failed so far.
    pub fn has_failures(&self) -> bool {
        self.rounds > 0
    }

    /// Records a round that did not deliver the image. `failures` is empty if no candidate claimed to have it.
    pub fn step(&mut self, failures: &[PeerFailure], some_unresponsive: bool) -> NextStep {
        if failures.is_empty() {
            return self.widen(some_unresponsive);
        }
        self.excluded.extend(failures.iter().map(|failure| failure.address));
        if failures.iter().any(|failure| failure.was_slow) && self.rate + 1 < RATES.len() {
            self.rate += 1;
            self.slow.extend(failures.iter().filter(|failure| failure.was_slow).map(|failure| failure.address));
        }
        self.rounds += 1;
        self.managers_only = true;
        if self.rounds < ROUNDS_MAX { NextStep::Query } else { NextStep::GiveUp }
    }

    fn widen(&mut self, some_unresponsive: bool) -> NextStep {
        if std::mem::take(&mut self.managers_only) {
            return NextStep::Query;
        }
        let slow = std::mem::take(&mut self.slow);
        if !slow.is_empty() {
            self.excluded.retain(|address| !slow.contains(address));
            return NextStep::Query;
        }
        let delay = DELAYS.get(self.delays).filter(|_| some_unresponsive);
        self.delays += 1;
        delay.map_or(NextStep::GiveUp, |delay| NextStep::Wait(*delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANAGER: u8 = 200;

    /// Simulates a search among `nodes`, which all claim the image and respond in this order. `rate` returns a node's
    /// bytes per second, or `None` if it sends corrupt data. Returns the nodes that were tried, and whether the last
    /// one delivered the image.
    fn search(nodes: &[u8], rate: impl Fn(u8) -> Option<u32>) -> (Vec<u8>, bool) {
        let address = |node: u8| SocketAddr::from(([10, 0, 0, node], 2377));
        let mut search = Search::default();
        let mut tried = Vec::new();
        loop {
            let first = nodes.iter().copied().find(|node| search.is_candidate(address(*node), *node == MANAGER));
            tried.extend(first);
            if first.and_then(&rate).is_some_and(|rate| rate >= search.minimum_rate().bytes_per_second) {
                return (tried, true);
            }
            let failure = first.map(|node| PeerFailure { address: address(node), was_slow: rate(node).is_some() });
            if search.step(failure.as_slice(), false) == NextStep::GiveUp {
                return (tried, false);
            }
        }
    }

    #[test]
    fn hostile_workers_that_respond_first_cannot_hide_an_honest_node() {
        let crowd: Vec<u8> = (1..=MANAGER).collect();
        assert_eq!(search(&crowd, |node| (node == MANAGER).then_some(u32::MAX)), (vec![1, MANAGER], true));
        let slow_then_lying = |node: u8| [Some(1), None, Some(u32::MAX)][usize::from(node) - 1];
        assert_eq!(search(&[1, 2, 3], slow_then_lying), (vec![1, 2, 3], true));
    }

    #[test]
    fn slow_link_is_used_when_there_is_no_faster_one() {
        assert_eq!(search(&[1], |_| Some(2000)), (vec![1, 1, 1], true));
    }

    #[test]
    fn search_ends_when_no_node_delivers() {
        assert_eq!(search(&[1], |_| Some(1)), (vec![1, 1, 1], false));
        assert_eq!(search(&(1..100).collect::<Vec<u8>>(), |_| None).0.len(), ROUNDS_MAX);
        let mut search = Search::default();
        assert_eq!(DELAYS.map(|_| search.step(&[], true)), DELAYS.map(NextStep::Wait));
        assert_eq!(search.step(&[], true), NextStep::GiveUp);
    }
}
