//! The clock, random numbers, and threads for work that may hang.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use model::Timestamp;
use ring::rand::{SecureRandom, SystemRandom};

use crate::error::{Error, Result};

pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::io("read", "/dev/urandom")(io::Error::other("the kernel returned no random bytes")))?;
    Ok(bytes)
}

/// Runs work that may block forever, such as access to an unresponsive file server, outside Tokio's thread pool.
///
/// # Errors
/// Returns [`Error::Thread`] with `what` if the thread cannot start or panics.
pub async fn on_dedicated_thread<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // Some of the work resolves DNS names, which needs the Tokio runtime.
    let runtime = tokio::runtime::Handle::current();
    let work = move || {
        let _entered = runtime.enter();
        // The receiver is dropped if the daemon is shutting down.
        drop(sender.send(work()));
    };
    let thread = std::thread::Builder::new().name("mounts".into()).spawn(sys::crash::inherit(work));
    thread.map_err(|_| Error::Thread(what))?;
    receiver.await.map_err(|_| Error::Thread(what))
}
