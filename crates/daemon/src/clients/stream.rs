//! Detects a connection's protocol, and when its client has disconnected.

use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use docker_api::http::RawStream;
use model::access::Principal;
use rustix::net::sockopt;
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, Interest, ReadBuf};
use tonic::transport::server::Connected;

use crate::quota::Admitted;

/// The start of the HTTP/2 connection preface (RFC 9113, section 3.4).
const PREFACE: [u8; 3] = *b"PRI";
/// How long a new connection may stay silent.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(300);
/// The idle time before a TCP keepalive probe, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A connection whose first bytes have been inspected. Reading returns those bytes again.
pub struct ClientStream {
    first: [u8; 3],
    replayed: usize,
    stream: RawStream,
    client: Admitted,
}

impl ClientStream {
    /// Waits for the client's first bytes.
    pub async fn detect(mut stream: RawStream, client: Admitted) -> io::Result<Self> {
        let mut first = [0; 3];
        tokio::time::timeout(FIRST_BYTES_TIMEOUT, stream.read_exact(&mut first)).await??;
        Ok(Self { first, replayed: 0, stream, client })
    }

    /// Wraps a connection that has negotiated HTTP/2 through ALPN.
    pub fn http2(stream: RawStream, client: Admitted) -> Self {
        Self { first: PREFACE, replayed: PREFACE.len(), stream, client }
    }

    /// See [`Admitted::for_grpc`].
    pub fn for_grpc(self) -> Option<Self> {
        Some(Self { client: self.client.for_grpc()?, ..self })
    }

    pub fn is_http2(&self) -> bool {
        self.first == PREFACE
    }
}

/// tonic adds the principal to the extensions of every request.
impl Connected for ClientStream {
    type ConnectInfo = Principal;

    fn connect_info(&self) -> Principal {
        self.client.principal.clone()
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let count = buffer.remaining().min(self.first.len() - self.replayed);
        if count == 0 {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        buffer.put_slice(&self.first[self.replayed..][..count]);
        self.replayed += count;
        // Add the rest of the request, because hyper doubles its buffer after a partial read.
        match Pin::new(&mut self.stream).poll_read(cx, buffer) {
            Poll::Pending => Poll::Ready(Ok(())),
            ready => ready,
        }
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

async fn wait_until_read(socket: &OwnedFd) -> io::Result<()> {
    // The kernel reports writability again whenever the peer has consumed a buffer.
    let socket = tokio::net::UnixStream::from_std(socket.try_clone()?.into())?;
    let check = || {
        let mut queued: libc::c_int = 0;
        // SAFETY: the descriptor is open, and TIOCOUTQ writes one int.
        let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
        // During the wakeup, the kernel still counts one byte of the buffer that it frees (`sock_wfree`).
        if result == 0 && queued > 1 { Err(io::Error::from(io::ErrorKind::WouldBlock)) } else { Ok(()) }
    };
    socket.async_io(Interest::WRITABLE, check).await
}

/// Watches a socket for `EPOLLHUP`, which means that both directions are closed (epoll_ctl(2)).
pub struct Hangup {
    socket: Arc<AsyncFd<OwnedFd>>,
    /// Whether the hangup is reported as soon as the client closes its socket.
    pub is_prompt: bool,
}

impl Hangup {
    pub fn unix(socket: BorrowedFd<'_>) -> io::Result<Self> {
        // The kernel reports a hangup for any interest. This one causes no other wakeups.
        let socket = socket.try_clone_to_owned()?;
        // SAFETY: the `OwnedFd` stays open and is never replaced while it is registered.
        let socket = unsafe { AsyncFd::register_with_interest(socket, Interest::PRIORITY) }?;
        Ok(Self { socket: Arc::new(socket), is_prompt: true })
    }

    /// In TCP, a closed socket looks like a half-closed one until a keepalive probe fails.
    pub fn tcp(socket: BorrowedFd<'_>) -> io::Result<Self> {
        sockopt::set_socket_keepalive(socket, true)?;
        sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(socket, KEEPALIVE)?;
        Ok(Self { is_prompt: false, ..Self::unix(socket)? })
    }

    /// Returns a future that waits until the peer of a Unix socket has read everything. For TCP, it does not wait.
    pub fn drained(&self) -> impl Future<Output = ()> + use<> {
        let socket = self.is_prompt.then(|| self.socket.clone());
        async move {
            if let Some(socket) = socket {
                // Boxed, because most connections never need it. After an error, the caller just proceeds sooner.
                let _ = Box::pin(wait_until_read(socket.get_ref())).await;
            }
        }
    }

    pub async fn wait(self) {
        // Tokio treats a hangup as writability, which this registration reports in no other case.
        let _ = self.socket.writable().await;
    }
}
