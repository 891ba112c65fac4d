//! Runs blocking work outside the async worker threads.

use crate::{Error, Result};

/// Runs blocking work on Tokio's blocking thread pool. `what` describes the work in error messages.
///
/// # Errors
/// Returns the error of `work`, or [`Error::Thread`] if `work` panics or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(sys::crash::inherit(work)).await.map_err(|_| Error::Thread(what))?
}

/// Runs work that may block forever, such as access to an unresponsive file server, on a dedicated thread. Unlike
/// [`blocking`], this cannot exhaust the shared thread pool.
pub(crate) async fn on_dedicated_thread<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    volume::on_dedicated_thread(what, work).await?
}

/// Waits for `future` inside the work that was passed to [`blocking`].
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Handle::current().block_on(future)
}
