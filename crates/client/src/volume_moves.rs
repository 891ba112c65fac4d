//! Moves volumes between nodes.

mod follow;

use std::time::Duration;

use api::client::Connection;
use api::control::plan_request::Change;
use api::control::{
    CancelVolumeMoveRequest, MoveVolumeRequest, PlanRequest, PlanResponse, PromoteVolumeRequest, PromoteVolumeResponse,
};
use api::node::CheckVolumeMoveRequest;
use api::types::VolumeMove;
use model::MovePhase;
use tonic::Status;

pub use follow::{Slots, failing_slots, follow, start_copy, wait_for_tasks};
pub(crate) use follow::{has_arrived, list_tasks};

/// How long to wait for the node that has the volumes.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes the move that [`start`] would begin.
///
/// # Errors
/// Fails if the managers refuse the move, or if a container on the source cannot follow one of its volumes.
pub async fn plan(client: &mut Connection, request: MoveVolumeRequest) -> Result<PlanResponse, Status> {
    let change = Some(Change::MoveVolume(request));
    let plan = client.control.plan(PlanRequest { change, save: false }).await?.into_inner();
    let planned = plan.volume_move.clone().map(model::VolumeMove::try_from).transpose()?;

    if let Some(planned) = planned.filter(|it| it.phase == MovePhase::Copying)
        && let Some(obstacle) = find_obstacle(client, &planned).await
    {
        return Err(Status::failed_precondition(format!("cannot move {obstacle}")));
    }
    Ok(plan)
}

/// Asks the source why it would refuse a move. A node that gives no answer still checks before it sends any file.
async fn find_obstacle(client: &Connection, planned: &model::VolumeMove) -> Option<String> {
    let mut source = client.for_node(planned.source.to_string().parse().ok()?);
    let request = CheckVolumeMoveRequest { volumes: planned.volumes.keys().cloned().collect() };

    let response = tokio::time::timeout(SOURCE_TIMEOUT, source.node.check_volume_move(request)).await;
    response.ok()?.ok()?.into_inner().obstacle
}

/// Starts moving a copy of a volume, or returns its move in progress.
///
/// # Errors
/// Fails without starting anything if [`plan`] does.
pub async fn start(client: &mut Connection, request: MoveVolumeRequest) -> Result<VolumeMove, Status> {
    plan(client, request.clone()).await?;
    Ok(client.control.move_volume(request).await?.into_inner())
}

/// Starts or describes the move of a volume to its standby copy.
pub async fn promote(client: &mut Connection, request: PromoteVolumeRequest) -> Result<PromoteVolumeResponse, Status> {
    Ok(client.control.promote_volume(request).await?.into_inner())
}

/// Cancels the move with this ID. The volume stays on its source node.
pub async fn cancel(client: &mut Connection, id: String) -> Result<(), Status> {
    client.control.cancel_volume_move(CancelVolumeMoveRequest { id }).await.map(drop)
}
