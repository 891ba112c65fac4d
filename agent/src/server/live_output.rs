//! The `FollowOutput` RPC, which streams the output of a container that stores no logs.

use api::node as wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream};
use crate::bundle::logging::has_log_files;
use crate::clock;
use crate::shim_client::{Event, Session};

/// Number of messages buffered for a slow client. When the buffer is full the container blocks, as in Docker.
const CHANNEL_CAPACITY: usize = 32;

pub async fn follow_output(
    service: &NodeService,
    request: wire::FollowOutputRequest,
) -> Result<ResponseStream<wire::LiveOutput>, Status> {
    let container = service.containers().get(service.resolve(&request.container)?)?;
    if has_log_files(&container.spec.log) {
        return Err(Status::failed_precondition(format!("container {} has logs; read them instead", container.name)));
    }

    let runs = service.containers().follow_runs(container.id, false, None).await?;
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    tokio::spawn(async move {
        tokio::select! {
            _ = forward(runs, &sender) => {}
            () = sender.closed() => {}
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Sends the output of each run, followed by an empty message. Returns `None` if the client has disconnected.
async fn forward(
    mut runs: mpsc::Receiver<Session>,
    sender: &mpsc::Sender<Result<wire::LiveOutput, Status>>,
) -> Option<()> {
    let send = |output| sender.send(Ok(wire::LiveOutput { at: clock::wall().0, output }));
    if runs.is_empty() {
        send(None).await.ok()?;
    }

    while let Some(mut session) = runs.recv().await {
        loop {
            let (stderr, text) = match session.output.next().await {
                Ok(Some(Event::Stdout(text))) => (false, text),
                Ok(Some(Event::Stderr(text))) => (true, text),
                Ok(Some(Event::Dropped { reason })) => {
                    let status = Status::data_loss(format!("the client read too slowly: {reason}"));
                    return sender.send(Err(status)).await.ok();
                }
                Ok(Some(Event::Refused(_))) => continue,
                // The connection also breaks if the process fails to start.
                Ok(Some(Event::Exit { .. }) | None) | Err(_) => break,
            };
            send(Some(wire::LogRun { stderr, text: text.into(), origin: None })).await.ok()?;
        }
        send(None).await.ok()?;
    }
    Some(())
}
