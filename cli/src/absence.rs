//! Retries requests while the managers are temporarily unavailable, such as during a leader election or a daemon
//! restart.

use std::time::{Duration, Instant};

use tonic::{Code, Status};

use crate::error::{Error, Result};
use crate::output::progress;

/// How long to keep retrying. Leader elections and daemon restarts both finish within seconds.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// The delay between retries.
const RETRY: Duration = Duration::from_millis(200);

/// Tracks how long the managers have been unavailable, to limit retries.
#[derive(Debug)]
pub struct Absence {
    patience: Duration,
    since: Option<Instant>,
    told: bool,
}

impl Absence {
    /// Creates a window that allows retries for up to `timeout`.
    pub fn new(patience: Duration) -> Self {
        Self { patience, since: None, told: false }
    }

    /// Waits until the failed request may be retried: immediately after the first failure, and after a short delay
    /// otherwise.
    ///
    /// # Errors
    /// Returns `status` as an error if it is not transient or the timeout has expired.
    pub async fn bear(&mut self, status: Status) -> Result<()> {
        if !passes(&status) {
            return Err(status.into());
        }
        let Some(since) = self.since else {
            self.since = Some(Instant::now());
            return Ok(());
        };
        if since.elapsed() >= self.patience {
            return Err(Error::Connect(status.into()));
        }
        if !std::mem::replace(&mut self.told, true) {
            progress::tell("Connection", "to the managers", "Lost, retrying", false);
        }
        tokio::time::sleep(RETRY).await;
        Ok(())
    }

    /// Resets the window after a successful response.
    pub fn end(&mut self) {
        self.since = None;
        if std::mem::take(&mut self.told) {
            progress::done("Connection", "to the managers", "Restored");
        }
    }
}

/// Returns whether a retry may succeed. That is the case if there is no leader, if the response ended without a status
/// (`Unknown` in tonic), or if the connection broke (the status then has a source error).
pub fn passes(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown) || std::error::Error::source(status).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken() -> Status {
        Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::BrokenPipe)))
    }

    #[test]
    fn what_was_refused_is_not_asked_again() {
        assert!(passes(&broken()) && passes(&Status::unavailable("no leader")));
        assert!(!passes(&Status::not_found("no such service")) && !passes(&Status::internal("a bug")));
    }

    #[tokio::test]
    async fn they_are_asked_at_once_again_and_not_for_ever() {
        let mut absence = Absence::new(Duration::ZERO);
        absence.bear(broken()).await.unwrap();
        let error = absence.bear(broken()).await.unwrap_err();
        assert!(matches!(error, Error::Connect(_)) && error.to_string().contains("lost the connection"), "{error}");
        absence.end();
        absence.bear(broken()).await.unwrap();
        assert!(matches!(absence.bear(Status::not_found("gone")).await, Err(Error::Daemon { missing: true, .. })));
    }
}
