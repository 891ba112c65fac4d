//! Handlers for the cluster's volume records.

use api::control::{AbandonVolumeRequest, AbandonVolumeResponse, ListClusterVolumesResponse};
use model::ClusterVolume;
use tonic::Status;

use super::{ControlApi, parse};
use crate::state::{Command, State};

/// Lists the recorded volumes, without the users whose service has been removed.
pub fn list(state: &State) -> ListClusterVolumesResponse {
    let current = |mut volume: ClusterVolume| {
        volume.users.retain(|user| state.service_named(&user.service).is_some());
        volume.into()
    };
    ListClusterVolumesResponse { volumes: state.volumes.values().cloned().map(current).collect() }
}

pub async fn abandon(api: &ControlApi, request: AbandonVolumeRequest) -> Result<AbandonVolumeResponse, Status> {
    api.propose(Command::AbandonVolume { name: request.name, node: parse(&request.node)? }).await?;
    Ok(AbandonVolumeResponse {})
}
