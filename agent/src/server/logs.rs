//! RPCs that stream a container's logs.

use api::node as wire;
use model::{ContainerId, ContainerPhase, ContainerStatus, Timestamp};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream, convert};
use crate::bundle::logging::has_log_files;
use crate::containers::ContainerManager;
use crate::logs::{self, LogBatcher, Query, Text, TextChunk};
use crate::{Error, Result};

/// Number of batched messages buffered for a slow client.
const BATCH_CAPACITY: usize = 4;

/// Streams logs in batches of lines that are already formatted for display.
pub async fn logs_batched(
    service: &NodeService,
    request: wire::LogsRequest,
) -> Result<ResponseStream<wire::LogBatch>, Status> {
    let collect = Text::new(request.timestamps, request.details).with_small_batches(request.small_batches);
    Ok(forward(open(service, &request, collect)?))
}

fn open<C: LogBatcher>(
    service: &NodeService,
    request: &wire::LogsRequest,
    collect: C,
) -> Result<mpsc::Receiver<Result<C::Batch>>, Status> {
    let containers = service.containers();
    let id = service.resolve(&request.container)?;
    let container = containers.get(id)?;
    if !has_log_files(&container.spec.log) {
        return Err(Error::NoLog { name: container.name }.into());
    }
    if !request.stdout && !request.stderr {
        return Err(Status::invalid_argument("choose at least one of stdout and stderr"));
    }

    let query = Query {
        tail: request.tail,
        since: request.since.map(Timestamp),
        until: request.until.map(Timestamp),
        stdout: request.stdout,
        stderr: request.stderr,
    };

    let path = containers.log_path(id);
    let run = request.until_exit.then_some(container.status.started_at);
    Ok(match request.follow {
        true => logs::follow(path, query, collect, wait_stopped(containers, id, run)),
        false => logs::read(path, query, collect),
    })
}

/// Converts log batches to messages and streams them to the client.
fn forward(mut batches: mpsc::Receiver<Result<Vec<TextChunk>>>) -> ResponseStream<wire::LogBatch> {
    let (sender, receiver) = mpsc::channel(BATCH_CAPACITY);
    tokio::spawn(async move {
        loop {
            let batch = tokio::select! {
                batch = batches.recv() => batch,
                () = sender.closed() => None,
            };
            let Some(batch) = batch else { return };
            if sender.send(batch.map(convert::log_batch).map_err(Status::from)).await.is_err() {
                return;
            }
        }
    });
    ReceiverStream::new(receiver)
}

/// Returns a future that resolves when the container is neither running nor about to restart, or when the run
/// that started at `run` has ended.
fn wait_stopped(
    containers: &ContainerManager,
    id: ContainerId,
    run: Option<Timestamp>,
) -> impl Future<Output = ()> + Send + 'static {
    let mut events = containers.subscribe();
    let containers = containers.clone();
    async move {
        let is_same_run = |status: &ContainerStatus| {
            run.is_none_or(|run| status.started_at == run && status.phase != ContainerPhase::Restarting)
        };
        while containers.get(id).is_ok_and(|container| container.is_up() && is_same_run(&container.status)) {
            match events.recv().await {
                // Missed events do not matter, because the loop checks the container's state directly.
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}
