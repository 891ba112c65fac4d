//! Tracks Raft leadership and times the heartbeats, which cause almost all wakeups of an idle manager.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::OpenRaft;
use super::address_book::AddressBook;
use super::outage::OutageTracker;
use super::types::Types;

/// Heartbeat interval in milliseconds. A follower misses four heartbeats before it starts an election.
pub const HEARTBEAT_MS: u64 = 250;
/// Delay before the only voter of a group retries its election.
const LONE_ELECTION_RETRY: Duration = Duration::from_secs(1);
/// How long a leader whose log waits for disk space may go without a confirmation from a quorum.
const STALLED_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// This manager's role in the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// Another manager is the leader, or there is currently no leader.
    Follower {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// This manager is the leader and has applied all entries from earlier terms.
    Leader { term: u64 },
    /// Raft has stopped.
    Stopped { reason: String },
}

/// Returns whether this node is the only voter. Returns `false` if the node has not been added to a group yet.
pub fn is_sole_voter(raft: &OpenRaft) -> bool {
    raft.voter_ids().eq([*raft.node_id()])
}

fn current_leadership(metrics: &RaftMetrics<Types>, address_book: &AddressBook, is_log_full: bool) -> Leadership {
    // openraft keeps using its existing clients when a member's address changes.
    for (id, address) in metrics.membership_config.membership().nodes() {
        address_book.set_configured_address(*id, &address.0);
    }

    let term = metrics.current_term;
    let caught_up = metrics.last_applied.is_some_and(|applied| applied.leader_id.term == term);
    // Raft halts while it cannot save a vote, so its metrics do not show that another manager has been elected.
    let is_outdated = is_log_full
        && metrics.membership_config.membership().voter_ids().count() > 1
        && metrics.last_quorum_acked.is_none_or(|at| at.elapsed() > STALLED_LEADER_TIMEOUT);

    match (&metrics.running_state, metrics.state) {
        (Err(fatal), _) => Leadership::Stopped { reason: fatal.to_string() },
        (Ok(()), ServerState::Leader) if caught_up && !is_outdated => Leadership::Leader { term },
        (Ok(()), ServerState::Leader) => Leadership::Follower { leader: None },
        (Ok(()), _) => {
            let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
            Leadership::Follower { leader: leader.and_then(|id| address_book.address(id)).map(|at| at.to_string()) }
        }
    }
}

/// Records when a quorum last confirmed this manager, which must be the leader.
pub fn record_confirmation(raft: &OpenRaft, outages: &Mutex<OutageTracker>) {
    let alone = is_sole_voter(raft);
    let acknowledged = raft.metrics().borrow_watched().last_quorum_acked;
    let age = if alone { Some(Duration::ZERO) } else { acknowledged.map(|at| at.elapsed()) };
    if let Some(at) = age.and_then(|age| std::time::Instant::now().checked_sub(age)) {
        outages.lock().lead(at, alone);
    }
}

/// Publishes leadership changes until Raft stops. Sends heartbeats while the group has other members.
pub async fn watch_leadership(
    raft: OpenRaft,
    address_book: Arc<AddressBook>,
    disk_full: watch::Receiver<bool>,
    leadership: watch::Sender<Leadership>,
    outages: Arc<Mutex<OutageTracker>>,
) {
    // `metrics` changes on every entry and tick. `roles` changes only with the vote, role or membership.
    let mut metrics = raft.metrics();
    let mut roles = raft.server_metrics();
    let mut beat = tokio::time::interval(Duration::from_millis(HEARTBEAT_MS));
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let now = current_leadership(&metrics.borrow_and_update(), &address_book, *disk_full.borrow());
        leadership.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
        let alone = is_sole_voter(&raft);
        let is_leader = matches!(now, Leadership::Leader { .. });
        if is_leader {
            record_confirmation(&raft, &outages);
        }

        // A learner needs heartbeats too: they show that it is reachable and can be promoted.
        let has_peers = !alone || raft.learner_ids().next().is_some();
        // openraft's timer only sends heartbeats until a new leader has caught up. Setting it wakes openraft, which
        // publishes metrics, so setting it in every round would never let this loop wait.
        let needs_timer = has_peers && !is_leader;
        if raft.runtime_config().is_tick_enabled() != needs_timer {
            raft.runtime_config().tick(needs_timer);
        }

        let running = match now {
            Leadership::Stopped { .. } => return,
            Leadership::Follower { .. } if alone => {
                match tokio::time::timeout(LONE_ELECTION_RETRY, metrics.changed()).await {
                    Ok(changed) => changed.is_ok(),
                    Err(_) => raft.is_leader() || raft.trigger().elect(false).await.is_ok(),
                }
            }
            Leadership::Follower { leader: None } => metrics.changed().await.is_ok(),
            _ => tokio::select! {
                // The final metrics update contains the error that stopped Raft.
                changed = roles.changed() => changed.is_ok() || metrics.changed().await.is_ok(),
                // A follower uses the tick to check whether the leader's address has changed.
                _ = beat.tick(), if has_peers => {
                    !is_leader || raft.trigger().heartbeat().await.is_ok() || metrics.changed().await.is_ok()
                }
            },
        };

        if !running {
            leadership.send_replace(Leadership::Stopped { reason: "raft was shut down".to_owned() });
            return;
        }
    }
}
