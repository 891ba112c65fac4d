//! Detects that a task's node is lost, and ends the connections to that task.
//!
//! A node that loses power closes no connection. A node that is alive accepts or refuses a new one, whatever the state
//! of its task.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use crate::balancer::Backend;
use crate::options::Limits;
use crate::rejection::Rejection;
use crate::transport;

/// How long a probe waits before a task counts as lost.
const LOST_TIMEOUT: Duration = Duration::from_secs(3);
/// How soon after a failure the task's node must answer. A later answer may follow a short network outage.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(900);

/// Probes a removed backend until its last exchange has ended, and marks it as lost if nothing answers.
pub async fn watch_removed(backend: Arc<Backend>, limits: Limits) {
    while backend.in_flight.get() > 0 {
        // The task's own port comes second, because probes would fill the backlog of a busy task.
        if !answers(&backend, limits.probe_port).await && !answers(&backend, backend.address.port()).await {
            backend.lost.send_replace(true);
            return;
        }

        sleep(limits.ejection_time).await;
    }
}

/// Returns whether the backend's node is reachable now. Concurrent callers share probes.
pub async fn is_node_reachable(backend: &Backend, port: u16) -> bool {
    let asked = Instant::now();
    let probe = async {
        let mut answered_probe = backend.answered_probe.lock().await;
        let started = Instant::now();
        if *answered_probe < Some(asked) && answers(backend, port).await {
            *answered_probe = Some(started);
        }
        *answered_probe >= Some(asked)
    };

    timeout(ANSWER_TIMEOUT, probe).await.unwrap_or(false)
}

/// Returns whether a connection to `port` is accepted or refused. A lack of local resources does not count as a loss.
async fn answers(backend: &Backend, port: u16) -> bool {
    match timeout(LOST_TIMEOUT, transport::connect(backend, port)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            error.kind() == io::ErrorKind::ConnectionRefused || transport::classify(error) == Rejection::Overloaded
        }
        Err(_) => false,
    }
}

/// A connection to a task. Once the task is lost, reads and writes fail instead of waiting.
pub struct TaskStream {
    stream: TcpStream,
    lost: Fuse<BoxFuture<'static, ()>>,
}

impl TaskStream {
    pub fn new(stream: TcpStream, backend: Arc<Backend>) -> Self {
        let lost = async move {
            let _ = backend.lost.subscribe().wait_for(|is_lost| *is_lost).await;
        };
        Self { stream, lost: lost.boxed().fuse() }
    }

    fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let polled = operation(Pin::new(&mut self.stream), context);
        if polled.is_pending() && (self.lost.is_terminated() || self.lost.poll_unpin(context).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::HostUnreachable.into()));
        }
        polled
    }
}

impl AsyncRead for TaskStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_read(context, buffer))
    }
}

/// Discards what is written after the task has closed the connection. hyper would give up without reading a response
/// that the task sent before, such as a 401 to an upload. The read after that response reports the end.
fn ignore_closed(result: io::Result<usize>, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    result.or_else(|error| match error.kind() {
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Ok(slices.iter().map(|slice| slice.len()).sum()),
        _ => Err(error),
    })
}

impl AsyncWrite for TaskStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll(context, |stream, context| stream.poll_write(context, bytes))
            .map(|result| ignore_closed(result, &[IoSlice::new(bytes)]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Most requests are only a header. Unlike writev(2), send(2) bypasses the kernel's file layer.
        if let [only] = slices {
            return self.poll_write(context, only);
        }

        self.get_mut()
            .poll(context, |stream, context| stream.poll_write_vectored(context, slices))
            .map(|result| ignore_closed(result, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, TcpStream::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, TcpStream::poll_shutdown)
    }
}
