//! Relays the bytes of a WebSocket.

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

/// Copies in both directions until one side closes the connection or stops reading.
pub async fn relay(client: OnUpgrade, task: OnUpgrade, mut exchange: Box<Exchange>) {
    let stall_timeout = exchange.client.local.shared.limits.stall_timeout;
    let Ok(Ok((client, task))) = timeout(stall_timeout, futures::future::try_join(client, task)).await else { return };
    let (from_client, to_client) = tokio::io::split(TokioIo::new(client));
    let (from_task, to_task) = tokio::io::split(TokioIo::new(task));
    let mut upload = pin!(copy(from_client, to_task, stall_timeout, |_| {}));
    let mut download = pin!(copy(from_task, to_client, stall_timeout, |bytes| exchange.sent_bytes += bytes as u64));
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
    // Most WebSockets are idle, so the buffer starts small.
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
