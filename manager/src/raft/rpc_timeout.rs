//! Pacing and timeouts for Raft RPCs. Timeouts must allow for slow links, or an interrupted transfer would restart
//! forever.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::AsyncRuntime;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use super::COMMIT_SIBLINGS;
use super::runtime::Runtime;
use super::types::{Types, count_requests};

/// The timeout for an append request without entries. The next heartbeat waits for this one, so the timeout is shorter
/// than the leader lease: a follower whose disk delays its responses must still hear from the leader.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(600);
/// The timeout for a vote, a pre-vote or a leadership transfer, including connecting. openraft starts further rounds
/// meanwhile, and counts a late response.
pub const VOTE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for a follower to write a received snapshot to disk and restore it.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a commit notification is held back, so that it can be merged into the next append request.
const COMMIT_PIGGYBACK_DELAY: Duration = Duration::from_millis(20);

/// Merges commit notifications into the next append request under load. openraft sends each commit in a separate
/// message. With many concurrent proposals, the next entries follow soon and include the commit index, so merging
/// halves the message count.
pub fn coalesce_commits(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin {
    Box::pin(stream::unfold((requests.fuse(), false), |(mut requests, is_busy)| async move {
        let mut request = requests.next().await?;
        if is_busy
            && request.entries.is_empty()
            && let Ok(Some(later)) = Runtime::timeout(COMMIT_PIGGYBACK_DELAY, requests.next()).await
        {
            request = later;
        }
        let is_busy = count_requests(&request.entries) >= COMMIT_SIBLINGS;
        Some((request, (requests, is_busy)))
    }))
}

/// Returns the timeout for an append request of `bytes` bytes, long enough for a 2 Mbit/s link and the follower's disk
/// write.
pub fn append_timeout(bytes: usize) -> Duration {
    Duration::from_secs(5 + (bytes as u64 >> 18))
}

/// Completes when a snapshot transfer stalls: the count of `remaining` messages does not change for `timeout`, or the
/// follower does not respond in time after the last message.
pub async fn wait_for_stall(mut remaining: watch::Receiver<usize>, timeout: Duration) {
    while *remaining.borrow_and_update() > 0 {
        match Runtime::timeout(timeout, remaining.changed()).await {
            Ok(Ok(())) => {}
            // The follower closed the stream. Its response gives the reason.
            Ok(Err(_)) => break,
            Err(_) => return,
        }
    }
    Runtime::sleep(RESTORE_TIMEOUT).await;
}
