//! The `AccessLogs` RPC.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use api::node::{AccessLogBatch, AccessLogsRequest};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::{NodeService, ResponseStream};
use crate::proxy::access_log::AccessLogReader;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Sender = mpsc::Sender<Result<AccessLogBatch, Status>>;

pub async fn access_logs(
    service: &NodeService,
    request: AccessLogsRequest,
) -> Result<ResponseStream<AccessLogBatch>, Status> {
    let dir = service.node().proxy.log_dir().to_owned();
    let (sender, batches) = mpsc::channel(1);
    tokio::spawn(async move {
        if let Err(error) = stream(dir, request, &sender).await {
            let _ = sender.send(Err(Status::internal(format!("cannot read the access log: {error}")))).await;
        }
    });
    Ok(batches.into())
}

async fn stream(dir: PathBuf, request: AccessLogsRequest, sender: &Sender) -> io::Result<()> {
    let AccessLogsRequest { host, tail, follow } = request;
    let tail = tail.and_then(|tail| usize::try_from(tail).ok());
    let mut reader = spawn_blocking(move || AccessLogReader::open(&dir, &host, tail)).await??;
    reader = send_lines(reader, sender).await?;
    let _ = sender.send(Ok(AccessLogBatch::default())).await;
    while follow && !sender.is_closed() {
        tokio::time::sleep(POLL_INTERVAL).await;
        reader = spawn_blocking(move || reader.refresh().map(|()| reader)).await??;
        reader = send_lines(reader, sender).await?;
    }
    Ok(())
}

async fn send_lines(mut reader: AccessLogReader, sender: &Sender) -> io::Result<AccessLogReader> {
    loop {
        let lines;
        (lines, reader) = spawn_blocking(move || reader.read().map(|lines| (lines, reader))).await??;
        if lines.is_empty() || sender.send(Ok(AccessLogBatch { lines })).await.is_err() {
            return Ok(reader);
        }
    }
}
