//! RPCs that stream a container's logs.

use api::node as wire;
use model::{ContainerId, ContainerPhase, ContainerStatus, Timestamp};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream, blocking, convert, removed_logs};
use crate::bundle::logging::has_log_files;
use crate::containers::ContainerManager;
use crate::logs::{self, Query, Text, TextChunk};
use crate::{Error, Result};

/// Number of batched messages buffered for a slow client.
const BATCH_CAPACITY: usize = 4;

/// Streams logs in batches of lines that are already formatted for display.
pub async fn logs_batched(
    service: &NodeService,
    request: wire::LogsRequest,
) -> Result<ResponseStream<wire::LogBatch>, Status> {
    if !request.stdout && !request.stderr {
        return Err(Status::invalid_argument("choose at least one of stdout and stderr"));
    }

    let text = Text::new(request.timestamps, request.details).with_small_batches(request.small_batches);
    let query = Query {
        tail: request.tail,
        since: request.since.map(Timestamp),
        until: request.until.map(Timestamp),
        stdout: request.stdout,
        stderr: request.stderr,
    };
    if let Some(tasks) = request.removed {
        return Ok(removed_logs::stream(service.node().clone(), tasks, query, text));
    }

    let containers = service.containers();
    let retained_logs = &service.node().retained_logs;
    let container = match service.visible().resolve(&request.container).and_then(|id| containers.get(id)) {
        Ok(container) => container,
        Err(error) => {
            let id = find_retained(service, &request.container).await.ok_or(error)?;
            return Ok(forward(logs::read(retained_logs.path(id), query, text)));
        }
    };
    if !has_log_files(&container.spec.log) {
        return Err(Error::NoLog { name: container.name }.into());
    }

    let path = retained_logs.path(container.id);
    let run = request.until_exit.then_some(container.status.started_at);
    Ok(forward(match request.follow {
        true => logs::follow(path, query, text, wait_stopped(containers, container.id, run)),
        false => logs::read(path, query, text),
    }))
}

/// Returns the removed container with this full ID, if its log is retained and the client may read it.
async fn find_retained(service: &NodeService, container: &str) -> Option<ContainerId> {
    let id = container.parse().ok()?;
    let retained_logs = service.node().retained_logs.clone();
    let record = blocking("looking up a log", move || Ok(retained_logs.get(id))).await.ok()??;

    let visible = service.visible();
    let is_visible = visible.is_all() || visible.services().any(|it| it.service == record.service);
    is_visible.then_some(id)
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
            loop {
                match events.recv().await {
                    Ok(event) if event.id != id => {}
                    // Missed events do not matter, because the container's state is checked directly.
                    Ok(_) | Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => return,
                }
            }
        }
    }
}
