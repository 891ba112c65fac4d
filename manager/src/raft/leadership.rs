//! Who leads, and the timers that a member needs for its part. An idle manager does little else than wake for them.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::directory::Directory;
use super::member::OpenRaft;
use super::types::Types;

/// From one heartbeat to the next: four are missed before anybody stands for election.
pub const HEARTBEAT_MS: u64 = 250;
/// How long a lone manager waits before it asks to lead again.
const LONE_ELECTION_RETRY: Duration = Duration::from_secs(1);

/// This manager's part in the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leadership {
    /// Another manager leads, or none.
    Follows {
        /// Where the other one listens.
        leader: Option<String>,
    },
    /// It leads in this term, and has applied everything of the terms before.
    Leads {
        /// The term.
        term: u64,
    },
    /// Raft has ended.
    Stopped {
        /// Why.
        reason: String,
    },
}

/// Whether it is the only one that votes. One that nobody has made a member yet is not.
pub fn is_alone(raft: &OpenRaft) -> bool {
    raft.voter_ids().eq([*raft.node_id()])
}

fn look(metrics: &RaftMetrics<Types>, directory: &Directory) -> Leadership {
    // openraft goes on with the connections that it has when a member moves.
    for (id, address) in metrics.membership_config.membership().nodes() {
        directory.list(*id, &address.0);
    }
    let term = metrics.current_term;
    let caught_up = metrics.last_applied.is_some_and(|applied| applied.leader_id.term == term);
    match (&metrics.running_state, metrics.state) {
        (Err(fatal), _) => Leadership::Stopped { reason: fatal.to_string() },
        (Ok(()), ServerState::Leader) if caught_up => Leadership::Leads { term },
        (Ok(()), ServerState::Leader) => Leadership::Follows { leader: None },
        (Ok(()), _) => {
            let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
            Leadership::Follows { leader: leader.and_then(|id| directory.address(id)).map(|at| at.to_string()) }
        }
    }
}

/// Tells of changes until Raft has ended, and keeps time while there is another manager.
pub async fn follow(raft: OpenRaft, directory: Arc<Directory>, leadership: watch::Sender<Leadership>) {
    // Every entry and every tick changes the first; only votes, roles and members change the second.
    let (mut metrics, mut roles) = (raft.metrics(), raft.server_metrics());
    let mut beat = tokio::time::interval(Duration::from_millis(HEARTBEAT_MS));
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let now = look(&metrics.borrow_and_update(), &directory);
        leadership.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
        let (alone, leads) = (is_alone(&raft), matches!(now, Leadership::Leads { .. }));
        // One that is to vote next is heard only while there are heartbeats.
        let has_peers = !alone || raft.learner_ids().next().is_some();
        // openraft's timer ticks five times for each heartbeat, which is all that a leader has of it.
        raft.runtime_config().tick(has_peers && !leads);
        let goes_on = match now {
            Leadership::Stopped { .. } => return,
            Leadership::Follows { .. } if alone => {
                match tokio::time::timeout(LONE_ELECTION_RETRY, metrics.changed()).await {
                    Ok(changed) => changed.is_ok(),
                    Err(_) => raft.is_leader() || raft.trigger().elect(false).await.is_ok(),
                }
            }
            Leadership::Follows { leader: None } => metrics.changed().await.is_ok(),
            _ => tokio::select! {
                // What has ended Raft is its last word in the metrics.
                changed = roles.changed() => changed.is_ok() || metrics.changed().await.is_ok(),
                // A follower looks whether the leader has spoken from another address.
                _ = beat.tick(), if has_peers => {
                    !leads || raft.trigger().heartbeat().await.is_ok() || metrics.changed().await.is_ok()
                }
            },
        };
        if !goes_on {
            leadership.send_replace(Leadership::Stopped { reason: "it was shut down".to_owned() });
            return;
        }
    }
}
