//! The simulated runtime: a single thread, a virtual clock, and randomness determined only by the seed.

use std::convert::Infallible;
use std::time::Duration;

use openraft::async_runtime::AsyncRuntime;

/// The async runtime that openraft runs on in the simulation.
pub type Runtime = openraft_rt_sim::SimRuntime;

/// Runs blocking work inline after a simulated delay.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Infallible> {
    Runtime::sleep(Duration::from_millis(20)).await;
    Ok(work())
}
