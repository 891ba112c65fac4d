//! Moves volumes between nodes.

use api::client::Connection;
use api::control::{CancelVolumeMoveRequest, MoveVolumeRequest};
use api::types::VolumeMove;
use tonic::Status;

/// Starts moving a copy of a volume, or returns its move in progress.
pub async fn start(client: &mut Connection, request: MoveVolumeRequest) -> Result<VolumeMove, Status> {
    Ok(client.control.move_volume(request).await?.into_inner())
}

/// Cancels the move with this ID. The volume stays on its source node.
pub async fn cancel(client: &mut Connection, id: String) -> Result<(), Status> {
    client.control.cancel_volume_move(CancelVolumeMoveRequest { id }).await.map(drop)
}
