//! Relays the bytes of a WebSocket or a TLS connection.

use std::io;
use std::pin::pin;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::exchange::Exchange;

/// How long one direction stays open after the other has ended.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a WebSocket until it ends.
pub async fn relay(client: OnUpgrade, task: OnUpgrade, mut exchange: Box<Exchange>) {
    let stall_timeout = exchange.client.local.shared.limits.stall_timeout;
    let Ok(Ok((client, task))) = timeout(stall_timeout, futures::future::try_join(client, task)).await else { return };
    let count = |bytes: usize| exchange.sent_bytes += bytes as u64;
    copy_both(TokioIo::new(client), TokioIo::new(task), stall_timeout, count).await;
}

/// Copies in both directions until one side closes the connection or stops reading. Calls `count` with the size of each
/// write to the client.
pub async fn copy_both(
    client: impl AsyncRead + AsyncWrite,
    server: impl AsyncRead + AsyncWrite,
    stall_timeout: Duration,
    count: impl FnMut(usize),
) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, to_server) = tokio::io::split(server);
    let mut upload = pin!(copy(from_client, to_server, stall_timeout, |_| {}));
    let mut download = pin!(copy(from_server, to_client, stall_timeout, count));
    let _ = tokio::select! {
        _ = &mut upload => timeout(HALF_CLOSE_TIMEOUT, download).await,
        _ = &mut download => timeout(HALF_CLOSE_TIMEOUT, upload).await,
    };
}

async fn copy(
    mut source: impl AsyncRead + Unpin,
    mut destination: impl AsyncWrite + Unpin,
    stall_timeout: Duration,
    mut count: impl FnMut(usize),
) -> io::Result<()> {
    // Most connections are idle, so the buffer starts small.
    let mut buffer = Vec::with_capacity(1 << 10);
    while let Ok(length @ 1..) = source.read_buf(&mut buffer).await {
        let write = async {
            destination.write_all(&buffer).await?;
            destination.flush().await
        };
        timeout(stall_timeout, write).await??;
        count(length);
        buffer.clear();
        buffer.reserve_exact((length * 2).min(32 << 10));
    }
    timeout(stall_timeout, destination.shutdown()).await?
}
