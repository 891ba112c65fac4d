//! The accept loop.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;

use super::admission::Admission;
use super::socket::Socket;

/// Length of the kernel's accept queue. Tokio's default of 128 drops SYNs when a cluster reconnects.
const BACKLOG: i32 = 4096;

/// The delay after a failed `accept`, which would otherwise fail again immediately.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);

impl Admission {
    /// Accepts connections until the future is dropped, and runs `serve` in a new task for each.
    ///
    /// A connection starts in [`Stage::Connected`](super::Stage::Connected). Its task is cancelled when it is evicted
    /// or misses a deadline.
    pub async fn serve<F>(self: Arc<Self>, listener: TcpListener, serve: impl Fn(Socket) -> F) -> Infallible
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // On a socket that is already listening, this only changes the backlog. If it fails, the shorter backlog still
        // works.
        let _ = rustix::net::listen(&listener, BACKLOG);
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let slot = self.admit(peer);
                    let serving = serve(Socket::new(stream, slot.clone()));
                    tokio::spawn(async move {
                        tokio::select! {
                            biased;
                            () = serving => {}
                            () = slot.closed() => {}
                        }
                    });

                    // Let the new connection make progress, and an evicted one release its descriptor, before accepting
                    // the next.
                    tokio::task::yield_now().await;
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.recover(&error);
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }
}
