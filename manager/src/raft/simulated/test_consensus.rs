//! Connects the proposer to a simulated Raft node.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::AsyncRuntime;

use super::runtime::Runtime;
use super::{OpenRaft, Reply, proposal};
use crate::error::Error;
use crate::raft::store::batch::Outdated;
use crate::raft::store::proposer::Consensus;

pub use crate::raft::store::proposer::Proposer;

impl Consensus for OpenRaft {
    async fn catch_up(&self) -> Result<(), Error> {
        proposal::wait_until_current(self).await
    }

    async fn append(&self, entry: Arc<[u8]>) -> Result<Reply, Error> {
        proposal::append(self, entry).await
    }

    fn outdated(&self) -> Outdated {
        Outdated::default()
    }

    async fn sleep(duration: Duration) {
        Runtime::sleep(duration).await;
    }

    /// The delay lets the leader change between a decision and its entry.
    async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let result = work();
        Runtime::sleep(Duration::from_millis(5)).await;
        Ok(result)
    }
}
