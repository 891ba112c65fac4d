//! Waits until a node that has joined or started can serve the next command.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Status;

use super::ClusterNode;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time allowed for a new manager to receive the cluster's state.
const VOTE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a starting member waits for its cluster. The managers may be down, and containers run without them.
const START_TIMEOUT: Duration = Duration::from_secs(10);

impl ClusterNode {
    /// Waits until this node's manager counts toward the quorum.
    pub(super) async fn wait_for_vote(&self) -> Result<(), Status> {
        let voting = async {
            while !self.votes().await {
                sleep(POLL_INTERVAL).await;
            }
        };

        timeout(VOTE_TIMEOUT, voting).await.map_err(|_| {
            Status::deadline_exceeded(format!(
                "this node has joined as a manager, but does not vote after {} s; it keeps trying. Check that the \
                 other managers reach its cluster port, and see `orca node ls`",
                VOTE_TIMEOUT.as_secs()
            ))
        })
    }

    async fn votes(&self) -> bool {
        self.manager().await.is_some_and(|manager| {
            let raft = manager.store().raft();
            raft.members().iter().any(|member| member.raft_id == raft.id() && member.is_voter)
        })
    }

    /// Waits until a member that has just started [is healthy](Self::check_health). After a timeout, logs the problem.
    pub async fn wait_for_cluster(&self) {
        // These need a command of the operator, which must not wait.
        let is_alone = self.membership().is_none_or(|membership| membership.removed) || self.is_clone();
        if is_alone || self.safe_mode || *self.locked.borrow() {
            return;
        }

        let mut problem = String::from("its manager has not found a leader");
        let healthy = async {
            while let Err(status) = self.check_health().await {
                problem = status.message().to_owned();
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(START_TIMEOUT, healthy).await.is_err() {
            tracing::warn!(problem, "this node has waited for its cluster, and starts without it");
        }
    }
}
