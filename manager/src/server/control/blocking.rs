//! Keeps reads of a large state off the threads that serve heartbeats.

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Status;

use crate::server::pacing::Account;

/// Limits the number of cores that readers can occupy.
static THREADS: Semaphore = Semaphore::const_new(4);

/// Runs `work` on a thread that may block, in a turn of `account`.
pub async fn run<T: Send + 'static>(account: Account, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    // A task waits for the permits. A stream that its client does not read is not polled, and would never return them.
    let mut waiting = JoinSet::new();
    waiting.spawn(async move {
        let permits = (account.turn().await, THREADS.acquire().await);
        let task = tokio::task::spawn_blocking(move || {
            // The work continues if the client disconnects, so it must keep the permits.
            let _permits = permits;
            account.measure(work).0
        });
        task.await
    });

    match waiting.join_next().await {
        Some(Ok(Ok(result))) => Ok(result),
        _ => Err(Status::unavailable("the manager is shutting down")),
    }
}
