//! The async runtime for Raft. To run on another runtime, as the simulation does, only this module and the log writer
//! need replacing.

use std::fmt;

/// The async runtime that openraft runs on.
pub type Runtime = openraft_rt_tokio::TokioRuntime;

/// Runs blocking work on a separate thread.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, impl fmt::Display> {
    tokio::task::spawn_blocking(work).await
}
