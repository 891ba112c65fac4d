//! Temporary pauses, which the shim ends if the daemon does not.

use std::path::{Path, PathBuf};
use std::time::Duration;

use model::shim::{ErrorClass, Reply, Request};

use super::connection::{Reader, Writer, connect};
use super::{REQUEST_TIMEOUT, Result, ShimClientError, with_timeout};

/// Keeps a container frozen until it is released or dropped.
pub struct Hold {
    bundle: PathBuf,
    reader: Reader,
    writer: Writer,
}

/// Freezes a container for at most `limit`. Returns `None` if the container has exited.
///
/// # Errors
/// Fails if the shim does not respond or cannot freeze the container.
pub async fn hold(bundle: &Path, limit: Option<Duration>) -> Result<Option<Hold>> {
    let held = with_timeout(bundle, "pause", REQUEST_TIMEOUT, async {
        let (reader, writer) = connect(bundle).await?;
        let mut hold = Hold { bundle: bundle.into(), reader, writer };
        hold.command("pause", Request::Hold { limit }).await?;
        Ok(hold)
    });

    match held.await {
        Err(ShimClientError::Refused(failure)) if failure.class == ErrorClass::WrongState => Ok(None),
        // A shim with too many clients also closes the connection.
        Err(error) if error.is_gone() => match super::state(bundle).await {
            Err(ShimClientError::NotRunning { .. }) => Ok(None),
            _ => Err(error),
        },
        held => held.map(Some),
    }
}

impl Hold {
    /// Ends the hold, and returns whether the shim confirms that the container was frozen all the time.
    pub async fn release(mut self) -> bool {
        let bundle = self.bundle.clone();
        with_timeout(&bundle, "resume", REQUEST_TIMEOUT, self.command("resume", Request::Release)).await.is_ok()
    }

    async fn command(&mut self, name: &'static str, request: Request) -> Result<()> {
        self.writer.request(&request).await?;
        match self.reader.reply(name).await? {
            Reply::Ok => Ok(()),
            other => Err(self.reader.unexpected(name, &other)),
        }
    }
}
