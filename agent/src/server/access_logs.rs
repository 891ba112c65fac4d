//! The `AccessLogs` RPC.

use std::collections::BTreeSet;
use std::io;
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
    let service = service.clone();
    let (sender, batches) = mpsc::channel(1);
    tokio::spawn(async move {
        if let Err(error) = stream(&service, request, &sender).await {
            let _ = sender.send(Err(Status::internal(format!("cannot read the access log: {error}")))).await;
        }
    });
    Ok(batches.into())
}

/// Returns the IDs of the services whose requests the client may read, or `None` for all requests.
fn visible_services(service: &NodeService) -> Option<BTreeSet<String>> {
    let visible = service.visible();
    (!visible.is_all()).then(|| visible.services().map(|it| it.service.to_string()).collect())
}

async fn stream(service: &NodeService, request: AccessLogsRequest, sender: &Sender) -> io::Result<()> {
    let AccessLogsRequest { host, tail, follow } = request;
    let tail = tail.and_then(|tail| usize::try_from(tail).ok());
    let dir = service.node().proxy.log_dir().to_owned();
    let services = visible_services(service);

    let mut reader = spawn_blocking(move || AccessLogReader::open(&dir, &host, services, tail)).await??;
    reader = send_lines(reader, sender).await?;
    let _ = sender.send(Ok(AccessLogBatch::default())).await;
    while follow && !sender.is_closed() {
        tokio::time::sleep(POLL_INTERVAL).await;
        reader.services = visible_services(service);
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
