//! Exponential backoff that logs each failure.

use std::time::Duration;

use crate::error::Error;

const INITIAL_DELAY: Duration = Duration::from_millis(50);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Exponential backoff based on the number of consecutive failures.
#[derive(Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Resets the delay after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Logs the failure and waits.
    pub async fn wait(&mut self, what: &str, error: &Error) {
        let delay = self.next();
        tracing::warn!(%error, retry_in = ?delay, "{what}");
        tokio::time::sleep(delay).await;
    }

    fn next(&mut self) -> Duration {
        let delay = model::backoff::exponential(INITIAL_DELAY, MAX_DELAY, self.failures);
        self.failures += 1;
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_to_limit_and_resets() {
        let mut backoff = Backoff::default();
        let waits: Vec<Duration> = (0..40).map(|_| backoff.next()).collect();
        assert!(waits.is_sorted());
        assert!(waits[0] == INITIAL_DELAY);
        assert!(waits[39] == MAX_DELAY);
        backoff.reset();
        assert_eq!(backoff.next(), INITIAL_DELAY);
    }
}
