//! Runs disk I/O outside the async runtime's worker threads.

use agent::{Error, Result};

/// Runs `work` on the blocking thread pool. `what` describes the work in the error if the thread fails.
pub async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Thread(what))?
}
