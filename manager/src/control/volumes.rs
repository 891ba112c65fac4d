//! Handlers for the cluster's volume records.

use api::control::{
    AbandonVolumeRequest, AbandonVolumeResponse, CancelVolumeMoveRequest, CancelVolumeMoveResponse,
    ListClusterVolumesResponse, MoveVolumeRequest,
};
use model::{ClusterVolume, MoveId, MovePhase, VolumeMove, VolumeUser};
use tonic::Status;

use super::{ControlApi, parse};
use crate::grpc_status::to_status;
use crate::scheduler::volume_move::prepare;
use crate::state::{Command, State};
use crate::store::id_source;

/// Lists the recorded volumes, without the users that no longer need them.
pub fn list(state: &State) -> ListClusterVolumesResponse {
    let current = |mut volume: ClusterVolume| {
        volume.users = state.volume_users(&volume).cloned().collect();
        if let Some(node) = state.nodes.get(&volume.node) {
            volume.hostname = node.name();
        }
        volume.into()
    };

    ListClusterVolumesResponse {
        volumes: state.volumes.values().cloned().map(current).collect(),
        moves: state.moves.iter().map(|it| VolumeMove::clone(it).into()).collect(),
        global: global_copies(state),
        conflicts: state.volume_conflicts().into_iter().cloned().collect(),
    }
}

/// Lists the copies that global services use, once for each service.
fn global_copies(state: &State) -> Vec<api::types::ClusterVolume> {
    let mut copies = Vec::new();
    for service in state.services.values().filter(|service| service.spec.mode.is_global()) {
        for node in state.nodes.values() {
            for name in model::global_volumes(service, node).intersection(&node.description.volumes) {
                let mut copy = ClusterVolume::new(name.clone(), node.id, node.name());
                copy.users.insert(VolumeUser { service: service.spec.name.clone(), slot: 0 });
                copies.push(copy.into());
            }
        }
    }
    copies
}

pub async fn abandon(api: &ControlApi, request: AbandonVolumeRequest) -> Result<AbandonVolumeResponse, Status> {
    api.propose(Command::AbandonVolume { name: request.name, node: parse(&request.node)? }).await?;
    Ok(AbandonVolumeResponse {})
}

/// Returns the move that the request asks for, which may already have started.
pub fn requested_move(state: &State, request: MoveVolumeRequest) -> Result<VolumeMove, Status> {
    let MoveVolumeRequest { name, source, target } = request;
    let source = parse(&source)?;
    let target = target.as_deref().map(parse).transpose()?;
    if let Some(started) = state.move_of(&name, source).filter(|it| target.is_none_or(|target| target == it.target)) {
        return Ok(started.clone());
    }
    let id = MoveId::from_random(id_source().map_err(|error| to_status(&error))?.next_id());
    let refused = |reason| Status::failed_precondition(format!("cannot move volume {name}: {reason}"));
    prepare(state, id, &name, source, target).map_err(refused)
}

pub async fn start_move(api: &ControlApi, request: MoveVolumeRequest) -> Result<api::types::VolumeMove, Status> {
    let state = api.store.snapshot();
    let requested = requested_move(&state, request)?;
    if state.volume_move(requested.id).is_none() {
        api.propose(Command::PutMove(Box::new(requested.clone()))).await?;
    }
    Ok(requested.into())
}

pub async fn cancel_move(
    api: &ControlApi,
    request: CancelVolumeMoveRequest,
) -> Result<CancelVolumeMoveResponse, Status> {
    let state = api.store.snapshot();
    let current = state.volume_move(parse(&request.id)?).ok_or_else(|| Status::not_found("no such volume move"))?;
    if current.phase < MovePhase::Releasing {
        api.propose(Command::PutMove(Box::new(current.failed("the move was cancelled".into())))).await?;
    } else if current.phase != MovePhase::Failed {
        return Err(Status::failed_precondition(format!(
            "cannot cancel the move of volume {}: the copy is already verified. Let it finish, then move the volume back",
            current.names()
        )));
    }
    Ok(CancelVolumeMoveResponse {})
}
