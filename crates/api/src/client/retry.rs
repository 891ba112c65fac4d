//! Retries requests while the managers are temporarily unavailable, such as during a leader election or a daemon
//! restart.

use std::time::{Duration, Instant};

use tonic::{Code, Status};

use crate::Error;

/// How long to keep retrying. Leader elections and daemon restarts both finish within seconds.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The start or end of a manager outage that lasts long enough to report to the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionEvent {
    /// A request and its immediate retry have both failed.
    Lost,
    /// A request has succeeded after [`Lost`](Self::Lost).
    Restored,
}

/// The reason why a failed request is not retried.
#[derive(Debug, thiserror::Error)]
pub enum RetryError {
    /// The failure is not transient.
    #[error("{}", super::status_message(.0))]
    Permanent(#[source] Status),
    /// The managers stayed unavailable until the retry timeout expired. Contains the last failure.
    #[error(transparent)]
    TimedOut(Error),
}

/// Tracks how long the managers have been unavailable, to limit retries.
pub struct RetryWindow {
    timeout: Duration,
    since: Option<Instant>,
    reported: bool,
    report: Box<dyn Fn(ConnectionEvent) + Send + Sync>,
}

impl RetryWindow {
    /// Creates a window that allows retries for up to `timeout`, and calls `report` when an outage begins or ends.
    pub fn new(timeout: Duration, report: impl Fn(ConnectionEvent) + Send + Sync + 'static) -> Self {
        Self { timeout, since: None, reported: false, report: Box::new(report) }
    }

    /// Waits until the failed request may be retried: immediately after the first failure, and after a short delay
    /// otherwise.
    ///
    /// # Errors
    /// Returns `status` as an error if it is not transient or the timeout has expired.
    pub async fn wait_to_retry(&mut self, status: Status) -> Result<(), RetryError> {
        if !is_transient(&status) {
            return Err(RetryError::Permanent(status));
        }

        let Some(since) = self.since else {
            self.since = Some(Instant::now());
            return Ok(());
        };
        if since.elapsed() >= self.timeout {
            return Err(RetryError::TimedOut(status.into()));
        }
        if !std::mem::replace(&mut self.reported, true) {
            (self.report)(ConnectionEvent::Lost);
        }

        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    /// Resets the window after a successful response.
    pub fn reset(&mut self) {
        self.since = None;
        if std::mem::take(&mut self.reported) {
            (self.report)(ConnectionEvent::Restored);
        }
    }
}

/// Returns whether a retry may succeed. That is the case if there is no leader or it is overloaded, if the response
/// ended without a status (`Unknown` in tonic), or if the connection broke (the status then has a source error).
pub fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown)
        || crate::overload::is_refusal(status)
        || std::error::Error::source(status).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken_pipe() -> Status {
        Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::BrokenPipe)))
    }

    #[test]
    fn only_connection_and_leader_errors_are_transient() {
        assert!(is_transient(&broken_pipe()));
        assert!(is_transient(&Status::unavailable("no leader")));
        assert!(!is_transient(&Status::not_found("no such service")));
        assert!(!is_transient(&Status::internal("a bug")));
    }

    #[tokio::test]
    async fn first_retry_is_immediate_and_later_retries_time_out() {
        let mut window = RetryWindow::new(Duration::ZERO, |_| {});
        window.wait_to_retry(broken_pipe()).await.unwrap();
        let error = window.wait_to_retry(broken_pipe()).await.unwrap_err();
        assert!(matches!(error, RetryError::TimedOut(_)), "{error}");
        assert!(error.to_string().contains("lost the connection"), "{error}");
        window.reset();
        window.wait_to_retry(broken_pipe()).await.unwrap();
        assert!(matches!(
            window.wait_to_retry(Status::not_found("gone")).await,
            Err(RetryError::Permanent(status)) if status.code() == Code::NotFound
        ));
    }
}
