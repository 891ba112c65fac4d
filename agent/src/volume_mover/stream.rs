//! Lets a blocking thread use the connection between the two nodes of a move.
//!
//! The target first sends the ID of the move (16 bytes) and the step (4 bytes). The source responds with a message that
//! has the volumes' labels. For each pass, the target then sends a message with the name of a volume.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::offload::block_on;

/// A blocking stream whose operations fail once a future has completed.
pub(super) struct BlockingStream<S> {
    /// The stream and that future. `None` after an operation has failed.
    open: Option<(S, BoxFuture<'static, ()>)>,
    /// The number of bytes read.
    pub(super) received: Arc<AtomicU64>,
}

impl<S> BlockingStream<S> {
    pub(super) fn new(stream: S, cancelled: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { open: Some((stream, cancelled.boxed())), received: Arc::default() }
    }

    /// Returns whether an operation has failed.
    pub(super) fn is_broken(&self) -> bool {
        self.open.is_none()
    }

    fn run<T>(&mut self, operation: impl AsyncFnOnce(&mut S) -> io::Result<T>) -> io::Result<T> {
        let (stream, cancelled) = self.open.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let done = block_on(async {
            tokio::select! {
                biased;
                () = cancelled => Err(io::ErrorKind::ConnectionAborted.into()),
                done = operation(stream) => done,
            }
        });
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
