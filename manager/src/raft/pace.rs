//! When another manager is sent something, and how long it may take with it. Over a slow link that is long, and what
//! was cut off would begin anew, for ever.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::async_runtime::AsyncRuntime;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use super::rounds::SIBLINGS;
use super::runtime::Runtime;
use super::types::Types;

/// How long it may take to write a raft snapshot to its disk and to restore it.
const RESTORE: Duration = Duration::from_secs(300);
/// How long word of a commit waits for entries to ride with.
const RIDE: Duration = Duration::from_millis(20);

/// openraft tells each commit in a message of its own. Where many propose, the next entries come soon and tell it too, which halves the
/// messages.
pub fn spared(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin {
    Box::pin(stream::unfold((requests.fuse(), false), |(mut requests, is_busy)| async move {
        let mut request = requests.next().await?;
        if is_busy
            && request.entries.is_empty()
            && let Ok(Some(later)) = Runtime::timeout(RIDE, requests.next()).await
        {
            request = later;
        }
        let is_busy = request.entries.len() >= SIBLINGS;
        Some((request, (requests, is_busy)))
    }))
}

/// For entries of so many bytes: it gets them at 2 Mbit/s or more, and writes them to its disk. openraft's own time is for heartbeats.
pub fn patience(bytes: usize) -> Duration {
    Duration::from_secs(5 + (bytes as u64 >> 18))
}

/// Returns when it has taken none of the messages that are `left` for so long, or does not answer after the last one.
pub async fn stands_still(mut left: watch::Receiver<usize>, patience: Duration) {
    while *left.borrow_and_update() > 0 {
        match Runtime::timeout(patience, left.changed()).await {
            Ok(Ok(())) => {}
            // It wants no more of them, and says why.
            Ok(Err(_)) => break,
            Err(_) => return,
        }
    }
    Runtime::sleep(RESTORE).await;
}
