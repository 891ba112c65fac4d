//! The RPCs that wait for a container to exit or to be removed.

use api::node as wire;
use futures::FutureExt;
use futures::future::BoxFuture;
use model::ContainerId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream};
use crate::Result;
use crate::containers::{ContainerManager, WaitCondition, WaitResult};

pub async fn wait_container(
    service: &NodeService,
    request: wire::WaitContainerRequest,
) -> Result<wire::WaitContainerResponse, Status> {
    response(service.containers().wait(service.resolve(&request.container)?, condition(&request)).await)
}

pub async fn subscribe_wait(
    service: &NodeService,
    request: wire::WaitContainerRequest,
) -> Result<ResponseStream<wire::WaitContainerResponse>, Status> {
    let waiting = register(service.containers(), service.resolve(&request.container)?, condition(&request))?;
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            waited = waiting => drop(sender.try_send(response(waited))),
            () = sender.closed() => {}
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Returns a future for `condition`. The future is polled once so that it starts watching immediately.
pub fn register(
    containers: &ContainerManager,
    id: ContainerId,
    condition: WaitCondition,
) -> Result<BoxFuture<'static, Result<WaitResult>>> {
    let containers = containers.clone();
    let mut waiting = async move { containers.wait(id, condition).await }.boxed();
    match (&mut waiting).now_or_never() {
        None => Ok(waiting),
        Some(waited) => Ok(Box::pin(std::future::ready(Ok(waited?)))),
    }
}

fn condition(request: &wire::WaitContainerRequest) -> WaitCondition {
    match request.condition() {
        wire::WaitCondition::NotRunning => WaitCondition::NotRunning,
        wire::WaitCondition::NextExit => WaitCondition::NextExit,
        wire::WaitCondition::Removed => WaitCondition::Removed,
    }
}

fn response(waited: Result<WaitResult>) -> Result<wire::WaitContainerResponse, Status> {
    let WaitResult { exit_code, error } = waited?;
    let (error, public_error) = error.map(model::ErrorText::into_parts).unzip();
    Ok(wire::WaitContainerResponse { exit_code, error, public_error })
}
