//! Retries registry requests with backoff.

use std::future::Future;
use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};

use super::{Error, Result, backoff};

/// Runs `attempt` until it succeeds, fails with a permanent error, or reaches the retry limit.
pub async fn with_retries<T, F>(attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    retry_up_to(backoff::MAX_ATTEMPTS, attempt).await
}

/// Like [`with_retries`], with a limit of `attempts`.
pub async fn retry_up_to<T, F>(attempts: u32, mut attempt: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut failures = 0;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) => {
                failures += 1;
                wait_before_retry(failures, attempts, error).await?;
            }
        }
    }
}

/// Sleeps before the next attempt. Returns `error` instead if it is permanent or the retry limit is reached.
pub async fn wait_before_retry(failures: u32, attempts: u32, error: Error) -> Result<()> {
    let Some(wait) =
        error.is_transient().then(|| backoff::delay(failures, attempts, error.retry_after(), jitter())).flatten()
    else {
        return Err(error.with_attempts(failures));
    };
    tracing::info!(%error, failures, ?wait, "registry request failed, retrying");
    tokio::time::sleep(wait).await;
    Ok(())
}

/// Returns the longest delay that [`wait_before_retry`] could choose, for progress messages, or `None` if there will be
/// no retry.
pub fn max_delay(failures: u32, attempts: u32, error: &Error) -> Option<Duration> {
    error.is_transient().then(|| backoff::delay(failures, attempts, error.retry_after(), 1.0)).flatten()
}

fn jitter() -> f64 {
    let mut bytes = [0; 4];
    // If the random number generator fails, the only consequence is that clients retry without jitter.
    let _ = SystemRandom::new().fill(&mut bytes);
    f64::from(u32::from_ne_bytes(bytes)) / f64::from(u32::MAX)
}
