//! Handlers for the cluster's volume records.

use api::control::{
    AbandonVolumeRequest, AbandonVolumeResponse, CancelVolumeMoveRequest, CancelVolumeMoveResponse,
    ListClusterVolumesResponse, MoveVolumeRequest, PromoteVolumeRequest, PromoteVolumeResponse,
};
use model::{ClusterVolume, MoveId, MovePhase, Standby, StandbyPromotion, Timestamp, VolumeMove, VolumeUser};
use tonic::Status;

use super::{ControlApi, parse};
use crate::error::status::to_status;
use crate::raft::store::{id_source, now};
use crate::scheduling::scheduler::standby::{promotable, promotion, start};
use crate::scheduling::scheduler::volume_move::prepare;
use crate::state::{Command, State};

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
        standbys: state.standbys.values().filter(|it| it.is_wanted()).map(|it| Standby::clone(it).into()).collect(),
        now: now().0,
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

/// Starts the move to a volume's standby copy. It loses data only if the source is unavailable.
pub async fn promote(api: &ControlApi, request: PromoteVolumeRequest) -> Result<PromoteVolumeResponse, Status> {
    let (response, commands) = requested_promotion(&api.store.snapshot(), request)?;
    if !commands.is_empty() {
        api.propose_all(commands).await?;
    }
    Ok(response)
}

/// Returns the response to a request, and the commands that must be applied first.
pub fn requested_promotion(
    state: &State,
    request: PromoteVolumeRequest,
) -> Result<(PromoteVolumeResponse, Vec<Command>), Status> {
    let PromoteVolumeRequest { name, source, dry_run, accept_data_loss, is_source_off } = request;
    let source = parse(&source)?;
    let standby = state.standby_of(&name, source);
    let is_lost = standby.is_some_and(|it| state.available_source(it).is_err());

    let is_requested = |it: &&VolumeMove| {
        it.promotion.is_some() || it.standby.is_some() && (!is_lost || it.phase >= MovePhase::Releasing)
    };
    if let Some(started) = state.move_of(&name, source).filter(is_requested) {
        let response = PromoteVolumeResponse { volume_move: Some(started.clone().into()), ..Default::default() };
        return Ok((response, Vec::new()));
    }

    let refused = |reason: String| Status::failed_precondition(format!("cannot promote volume {name}: {reason}"));
    let standby =
        standby.ok_or_else(|| refused("it has no standby; `x-orca-standby` in a stack creates one".into()))?;
    let copy = promotable(state, standby).map_err(refused)?;
    let id = MoveId::from_random(id_source().map_err(|error| to_status(&error))?.next_id());
    let new = if is_lost {
        promotion(standby, id, copy.node, StandbyPromotion { is_automatic: false, is_source_off })
    } else {
        prepare(state, id, &name, source, Some(copy.node)).map_err(refused)?
    };

    let mut loss = describe_loss(state, standby, copy.report.as_of).unwrap_or_default();
    if is_lost && !copy.report.obstacle.is_empty() {
        loss = format!("{loss}. In addition, {}", copy.report.obstacle);
    }

    if is_lost && standby.predates_restore(copy) {
        loss += ". The copy still has the files from before a restore or an import";
    }
    if is_lost {
        loss.extend(other_volumes(state, standby, copy.node));
    }

    let is_unfenced = state.is_unfenced(standby);
    let is_confirmed = (accept_data_loss || !is_lost) && (is_source_off || !is_unfenced);
    if !dry_run && !is_confirmed {
        return Err(refused(format!("{loss}. {}", confirmation(state, standby))));
    }

    let commands = if dry_run { Vec::new() } else { start(state, standby, new.clone()) };
    Ok((PromoteVolumeResponse { volume_move: Some(new.into()), loss, is_unfenced }, commands))
}

/// Names every flag that the promotion from a lost source needs.
fn confirmation(state: &State, standby: &Standby) -> String {
    if !state.is_unfenced(standby) {
        return "To continue, add --accept-data-loss".into();
    }

    let node = state.source_name(standby);
    format!(
        "A task may still be writing on {node}. Switch it off, and repeat this with --accept-data-loss --node-is-off"
    )
}

/// Describes the volumes that share a replica with those of `standby`, and are no longer on its source.
fn other_volumes(state: &State, standby: &Standby, standby_node: model::NodeId) -> std::collections::BTreeSet<String> {
    let promoted = standby.volumes.keys().filter_map(|name| state.volumes.get(name, standby.source));
    let of_user = promoted.flat_map(|it| &it.users).flat_map(|user| {
        state.volumes.of_service(&user.service).filter(move |it| it.node != standby.source && it.users.contains(user))
    });

    let describe = |other: &model::ClusterVolume| {
        let name = &other.name;
        let text = format!(". Its service also uses volume {name}, whose files are from another moment");
        match state.nodes.get(&standby_node).filter(|_| other.node != standby_node) {
            Some(node) => format!("{text}, and starts only after `orca volume move --to {} {name}`", node.name()),
            None => text,
        }
    };
    of_user.map(describe).collect()
}

/// States the loss window of a copy from the time `as_of`. Returns `None` if the source is available.
fn describe_loss(state: &State, standby: &Standby, as_of: Timestamp) -> Option<String> {
    let cause = state.available_source(standby).err()?;
    let is_unfenced = state.is_unfenced(standby);
    let end = if is_unfenced { "so far, because no lease stops its tasks" } else { "so far" };
    let seconds = now().unix_seconds().saturating_sub(as_of.unix_seconds()).max(0) + 1;

    Some(format!(
        "node {} {cause}, so the writes to {} since {} will be lost (up to {} {end})",
        state.source_name(standby),
        standby.names(),
        model::rfc3339::format_utc(as_of.unix_seconds(), 0),
        model::duration::format(seconds.saturating_mul(1_000_000_000)),
    ))
}

pub async fn cancel_move(
    api: &ControlApi,
    request: CancelVolumeMoveRequest,
) -> Result<CancelVolumeMoveResponse, Status> {
    if let Some(command) = cancel_command(&api.store.snapshot(), &request)? {
        api.propose(command).await?;
    }
    Ok(CancelVolumeMoveResponse {})
}

/// Returns the command that cancels a move, or `None` if the move has already failed.
pub fn cancel_command(state: &State, request: &CancelVolumeMoveRequest) -> Result<Option<Command>, Status> {
    let current = state.volume_move(parse(&request.id)?).ok_or_else(|| Status::not_found("no such volume move"))?;

    match current.phase {
        phase if phase < MovePhase::Releasing => {
            Ok(Some(Command::PutMove(Box::new(current.failed(model::MOVE_CANCELLED.into())))))
        }
        MovePhase::Failed => Ok(None),
        _ => Err(Status::failed_precondition(format!(
            "cannot cancel the move of volume {}: the copy is already verified. Let it finish, then move the volume back",
            current.names()
        ))),
    }
}
