//! Handles Ctrl-C while a command waits for the managers.

use compose::DETACHED_NOTICE;

use crate::error::{Error, Result};

/// The exit code after Ctrl-C: 128 + SIGINT.
pub const INTERRUPTED: u8 = 130;

/// Waits for an operation that runs in the background. Ctrl-C ends only the wait, and the returned error says so.
pub async fn unless_interrupted(wait: impl Future<Output = compose::Result<()>>) -> Result<()> {
    tokio::select! {
        done = wait => Ok(done?),
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Error::WaitFailed { reason: DETACHED_NOTICE.into(), code: INTERRUPTED, outcome: "interrupted" })
        }
    }
}
