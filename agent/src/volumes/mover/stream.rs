//! Lets a blocking thread use the connection between the two nodes of a move or a standby copy.
//!
//! The target first sends the ID of the move (16 bytes) and the step (4 bytes). The source responds with a message that
//! has the volumes' labels. For each pass, the target then sends a message with the name of a volume.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use volume::exact::Connection;

use crate::offload::block_on;
use crate::{Error, Result};

/// Takes the place of the step if the ID is that of a standby copy.
pub(super) const STANDBY_STEP: u32 = u32::MAX;
/// An operation fails if it lasts from one check to the next. The other node may wait for its disk for minutes.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(600);

pub(super) fn encode_request(id: u128, step: u32) -> Vec<u8> {
    [&id.to_be_bytes()[..], &step.to_be_bytes()].concat()
}

/// Sends the source the ID and the step that a new connection is for.
pub(super) fn request<S: Read + Write>(mut stream: S, id: u128, step: u32) -> Result<Connection<S>> {
    stream
        .write_all(&encode_request(id, step))
        .and_then(|()| stream.flush())
        .map_err(Error::io("write to", "the source"))?;
    Ok(Connection::new(stream))
}

/// Completes once an operation has stalled.
async fn detect_stall(progress: Arc<AtomicU64>, interval: Duration) {
    loop {
        let before = progress.load(Ordering::Relaxed);
        tokio::time::sleep(interval).await;
        if before % 2 == 1 && progress.load(Ordering::Relaxed) == before {
            return;
        }
    }
}

/// A blocking stream whose operations fail once a future has completed, or if they stall.
pub(super) struct BlockingStream<S> {
    /// The stream and that future. `None` after an operation has failed.
    open: Option<(S, BoxFuture<'static, ()>)>,
    /// The number of bytes read.
    pub(super) received: Arc<AtomicU64>,
    /// Counts the starts and ends of operations, so it is odd during one.
    progress: Arc<AtomicU64>,
    /// Runs [`detect_stall`]. A timer on the blocking thread would panic when the runtime shuts down.
    watchdog: JoinSet<()>,
}

impl<S> BlockingStream<S> {
    pub(super) fn new(stream: S, cancelled: impl Future<Output = ()> + Send + 'static) -> Self {
        Self::with_stall_check(stream, cancelled.boxed(), STALL_CHECK_INTERVAL)
    }

    fn with_stall_check(stream: S, cancelled: BoxFuture<'static, ()>, interval: Duration) -> Self {
        let progress = Arc::new(AtomicU64::new(0));
        let mut watchdog = JoinSet::new();
        watchdog.spawn(detect_stall(progress.clone(), interval));
        Self { open: Some((stream, cancelled)), received: Arc::default(), progress, watchdog }
    }

    /// Returns whether an operation has failed.
    pub(super) fn is_broken(&self) -> bool {
        self.open.is_none()
    }

    fn run<T>(&mut self, operation: impl AsyncFnOnce(&mut S) -> io::Result<T>) -> io::Result<T> {
        let (stream, cancelled) = self.open.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let watchdog = &mut self.watchdog;
        self.progress.fetch_add(1, Ordering::Relaxed);
        let done = block_on(async {
            tokio::select! {
                biased;
                () = cancelled => Err(io::ErrorKind::ConnectionAborted.into()),
                done = operation(stream) => done,
                _ = watchdog.join_next() => Err(io::ErrorKind::TimedOut.into()),
            }
        });

        self.progress.fetch_add(1, Ordering::Relaxed);
        done.inspect_err(|_| self.open = None)
    }
}

impl<S: AsyncRead + Unpin> Read for BlockingStream<S> {
    /// Reads at least one byte. Neither side reads unless it expects more, so the end of the stream is an error.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.run(async |stream| match stream.read(buffer).await {
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            Ok(0) | Err(_) => Err(io::Error::other("it was closed")),
            Ok(count) => Ok(count),
        })?;
        self.received.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl<S: AsyncWrite + Unpin> Write for BlockingStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.run(async |stream| stream.write_all(bytes).await).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.run(async |stream| stream.flush().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn read_from_a_silent_node_ends() {
        let (near, _far) = tokio::io::duplex(1);
        let mut stream =
            BlockingStream::with_stall_check(near, std::future::pending().boxed(), Duration::from_millis(5));
        let read = tokio::task::spawn_blocking(move || stream.read_exact(&mut [0])).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
