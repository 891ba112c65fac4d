//! Connects the proposer to the real Raft node.

use std::sync::Arc;
use std::time::Duration;

use api::feature_level::FIRST_LEVEL;

use super::batch::Outdated;
use super::proposer::Consensus;
use crate::error::Error;
use crate::raft::{Raft, Reply};

impl Consensus for Raft {
    async fn catch_up(&self) -> Result<(), Error> {
        self.wait_until_current().await
    }

    async fn append(&self, entry: Arc<[u8]>) -> Result<Reply, Error> {
        self.propose(entry).await
    }

    fn outdated(&self) -> Outdated {
        let is_outdated = |id: &u64| self.feature_level_of(*id).is_none_or(|level| level < FIRST_LEVEL);
        let others = self.members().into_iter().map(|member| member.raft_id).filter(|id| *id != self.id());
        Outdated { is_leader: !self.peers().may_switch(), members: others.filter(is_outdated).collect() }
    }

    async fn sleep(duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| Error::Stopped { reason: format!("failed to decide on a change: {error}") })
    }
}
