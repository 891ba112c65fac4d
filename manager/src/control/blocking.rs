//! Keeps reads of a large state off the threads that serve heartbeats.

use tokio::sync::Semaphore;
use tonic::Status;

/// Limits the number of cores that readers can occupy.
static THREADS: Semaphore = Semaphore::const_new(4);

/// Runs `work` on a thread that may block.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let permit = THREADS.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        // The work continues if the client disconnects, so it must keep the permit.
        let _permit = permit;
        work()
    });
    task.await.map_err(|_| Status::unavailable("the manager is shutting down"))
}
