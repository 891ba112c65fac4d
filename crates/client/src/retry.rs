//! Repeats requests after a conflicting change, and while the managers are briefly unavailable.

use std::time::Duration;

use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use tonic::{Code, Status};

use crate::error::Result;

/// The interval at which a waiting operation reads the state of the cluster.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of retries while the managers or other clients keep changing an object.
const MAX_CONFLICT_RETRIES: u32 = 9;

/// Repeats an idempotent request during leader elections and daemon restarts, and after a conflicting change.
pub async fn persistently<T>(mut request: impl AsyncFnMut() -> Result<T, Status>) -> Result<T> {
    let mut window = RetryWindow::new(RETRY_TIMEOUT, |_| ());
    loop {
        let status = match request().await {
            Ok(response) => return Ok(response),
            Err(status) if status.code() == Code::Aborted => Status::unavailable(status.message()),
            Err(status) => status,
        };
        window.wait_to_retry(status).await?;
    }
}

/// Counts the version conflicts of one change, whose request carries the version of its object.
#[derive(Debug, Default)]
pub struct ConflictRetries(u32);

impl ConflictRetries {
    /// Records a failed attempt, and returns whether to read the object again and repeat the request.
    pub fn should_retry(&mut self, status: &Status) -> bool {
        self.0 += 1;
        status.code() == Code::Aborted && self.0 <= MAX_CONFLICT_RETRIES
    }
}
