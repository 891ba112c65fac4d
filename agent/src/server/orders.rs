//! `orca.orders.v1.NodeOrders`, which only the leader calls, through a reverse tunnel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::image::images_server::Images;
use api::image::{PinRequest, PinResponse};
use api::orders::node_orders_server::{NodeOrders, NodeOrdersServer};
use api::orders::{CopyStep, RemovePreviewVolumesRequest, StepDone};
use model::confinement::CONFINED_LABEL;
use model::tenant::Tenant;
use model::{STACK_LABEL, VolumeClaims, VolumeSpec, preview};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};
use volume::VolumeRecord;

use super::{ImagesService, NodeService, ResponseStream, RpcResult, TenantSource, blocking};
use crate::Error;
use crate::node::Node;

type Outgoing = mpsc::Sender<Result<StepDone, Status>>;

impl NodeService {
    /// Returns a tonic server for `orca.orders.v1.NodeOrders`. It must not be served to clients.
    pub fn orders_server(&self) -> NodeOrdersServer<Self> {
        NodeOrdersServer::new(self.clone())
    }
}

#[tonic::async_trait]
impl NodeOrders for NodeService {
    type CopyVolumesStream = ResponseStream<StepDone>;

    async fn copy_volumes(&self, request: Request<Streaming<CopyStep>>) -> RpcResult<Self::CopyVolumesStream> {
        let node = self.node().clone();
        let (outgoing, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            let copied = copy(&node, request.into_inner(), &outgoing).await;
            // The leader may be gone.
            let _ = outgoing.send(copied.map(|()| StepDone {})).await;
        });
        Ok(Response::new(receiver.into()))
    }

    async fn remove_preview_volumes(&self, request: Request<RemovePreviewVolumesRequest>) -> RpcResult<StepDone> {
        remove_volumes(self.node(), &request.into_inner().preview).await?;
        announce(self.node()).await.map(|()| Response::new(StepDone {}))
    }

    async fn pin_image(&self, mut request: Request<PinRequest>) -> RpcResult<PinResponse> {
        // The leader has checked who owns the name. The request's scope still limits which addresses are contacted.
        request.extensions_mut().insert(TenantSource(Arc::new(|| Some(Tenant::default()))));
        ImagesService::new(self.node().clone()).pin(request).await
    }
}

async fn announce(node: &Node) -> Result<(), Status> {
    node.barrier.announce_volumes().await.map_or(Ok(()), |problem| Err(Status::unavailable(problem)))
}

/// Deletes the volumes that the preview `stack` has created. Only Orca sets the labels that mark them.
async fn remove_volumes(node: &Node, stack: &str) -> Result<(), Status> {
    let is_own = |record: &VolumeRecord| {
        [preview::LABEL, CONFINED_LABEL].iter().all(|key| record.spec.labels.get(*key).is_some_and(|it| it == stack))
    };
    let names = node.volumes.list().into_iter().filter(is_own).map(|record| record.name).collect();
    let mut results = node.containers.remove_volumes(names).await?.into_iter();
    Ok(results.try_for_each(|(_, result)| result)?)
}

/// Takes the three steps of a copy. The caller reports the end of the last one.
async fn copy(node: &Arc<Node>, mut steps: Streaming<CopyStep>, outgoing: &Outgoing) -> Result<(), Status> {
    let CopyStep { preview: stack, volumes, max_pause } = steps.message().await?.unwrap_or_default();
    let mut claims = VolumeClaims::new();
    for volume in &volumes {
        let id = volume.source_id.as_deref().map(str::parse).transpose();
        claims.insert(volume.source.clone(), id.map_err(|_| Status::invalid_argument("invalid ID of a volume"))?);
    }
    node.volumes.verify(&claims).map_err(Error::from)?;

    // An earlier attempt may have created some. No task has started on them.
    remove_volumes(node, &stack).await?;

    let steps = &tokio::sync::Mutex::new(steps);
    let next_step = move || async move {
        let is_sent = outgoing.send(Ok(StepDone {})).await.is_ok();
        is_sent && matches!(steps.lock().await.message().await, Ok(Some(_)))
    };
    let sources = Vec::from_iter(claims.keys().cloned());
    let mut staged: BTreeMap<_, _> = tokio::select! {
        staged = node.captures.stage_together(&sources, Duration::from_nanos(max_pause), next_step) => staged?,
        () = outgoing.closed() => return Err(Status::cancelled("the leader has ended the copy")),
    };
    node.volumes.verify(&claims).map_err(Error::from)?;

    let labels =
        BTreeMap::from([STACK_LABEL, CONFINED_LABEL, preview::LABEL].map(|key| (key.to_owned(), stack.clone())));
    for volume in volumes {
        let staging = staged.remove(&volume.source).ok_or_else(|| Error::NoSuchVolume(volume.source.clone()))?;
        let record = VolumeRecord::new(&volume.target, VolumeSpec { labels: labels.clone(), ..VolumeSpec::default() });
        let store = node.volumes.clone();
        blocking("creating a volume", move || Ok(store.create_from(record, &staging, "before-preview-")?)).await?;
        node.containers.save_new_volume(&volume.target).await?;
    }
    announce(node).await
}
