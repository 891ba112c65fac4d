//! A TCP stream that enforces the limits of its stage, below TLS and HTTP.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::admission::Slot;

/// The time in milliseconds after which the kernel drops a connection whose peer accepts no data (`TCP_USER_TIMEOUT`,
/// tcp(7)).
#[cfg(target_os = "linux")]
const SEND_TIMEOUT_MS: u32 = 60_000;

/// An admitted connection. All I/O fails once it is evicted, misses its deadline or exceeds its byte limit.
pub struct Socket {
    stream: TcpStream,
    slot: Slot,
    /// A future that completes when the connection must close. `None` once the connection is closed.
    closed: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Socket {
    pub(super) fn new(stream: TcpStream, slot: Slot) -> Self {
        // These fail only if the peer has already gone, which the first read reports.
        let _ = stream.set_nodelay(true);
        #[cfg(target_os = "linux")]
        let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, SEND_TIMEOUT_MS);
        Self { stream, closed: Some(Box::pin(slot.clone().closed())), slot }
    }

    /// Returns the connection's [`Slot`], which callers use to move it to another stage.
    pub fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Registers the stream and the timer of its deadline with the current Tokio runtime.
    pub(super) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.stream = TcpStream::from_std(self.stream.as_fd().try_clone_to_owned()?.into())?;
        self.closed = Some(Box::pin(self.slot.clone().closed()));
        Ok(())
    }

    /// Returns the address that the peer connected to.
    pub fn local_addr(&self) -> io::Result<std::net::SocketAddr> {
        self.stream.local_addr()
    }

    /// Waits for the peer's first byte without consuming it. Returns `false` if the peer closes the connection instead.
    pub async fn has_data(&mut self) -> bool {
        self.stream.peek(&mut [0]).await.is_ok_and(|count| count > 0)
    }

    /// Returns an error if the connection is closed. Otherwise registers the task to be woken when it closes.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.closed.as_mut().is_some_and(|closed| closed.as_mut().poll(cx).is_pending()) {
            return Ok(());
        }
        Err(self.abort("the connection was evicted or missed its deadline"))
    }

    fn abort(&mut self, reason: &'static str) -> io::Error {
        self.closed = None;
        self.slot.close();
        io::Error::new(io::ErrorKind::ConnectionAborted, reason)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.slot.close();
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        if !self.slot.charge(buffer.filled().len() - before) {
            buffer.set_filled(before);
            return Poll::Ready(Err(self.abort("the peer sent too much data before it authenticated")));
        }
        self.slot.touch();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices));
        self.slot.touch();
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
