//! Handles Ctrl-C while a command waits for the managers.

use client::DETACHED_NOTICE;

use crate::error::{Error, Result};

/// The exit code after Ctrl-C: 128 + SIGINT.
pub const INTERRUPTED: u8 = 130;

/// Awaits `wait` until it completes or the user presses Ctrl-C. Ctrl-C does not cancel the operation on the managers,
/// and the returned error message states this.
pub async fn unless_interrupted(wait: impl Future<Output = compose::Result<()>>) -> Result<()> {
    tokio::select! {
        done = wait => Ok(done?),
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Error::WaitFailed { reason: DETACHED_NOTICE.into(), code: INTERRUPTED, outcome: "interrupted" })
        }
    }
}
