//! Moves volumes between nodes.

use api::client::Connection;
use api::control::{CancelVolumeMoveRequest, MoveVolumeRequest, PromoteVolumeRequest, PromoteVolumeResponse};
use api::types::VolumeMove;
use tonic::Status;

/// Starts moving a copy of a volume, or returns its move in progress.
pub async fn start(client: &mut Connection, request: MoveVolumeRequest) -> Result<VolumeMove, Status> {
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
