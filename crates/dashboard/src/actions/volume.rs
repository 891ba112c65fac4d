//! Starts and cancels volume moves.

use api::control::{ListClusterVolumesRequest, MoveVolumeRequest};
use model::{Availability, NodeId, NodeState, VolumeMove};
use serde::Serialize;

use super::node::Nodes;
use super::operation::Operation;
use super::proposal::{Proposal, revision};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// A node that volumes can move to.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "MoveTarget"))]
pub struct Target {
    #[cfg_attr(test, ts(type = "string"))]
    id: NodeId,
    name: String,
}

/// Lists the ready and active nodes. The preview reports whether one of them suits a volume.
pub fn targets(snapshot: &Snapshot) -> Result<Vec<Target>> {
    let nodes = snapshot.require()?.nodes();
    let usable = nodes.filter(|node| node.state == NodeState::Ready && node.spec.availability == Availability::Active);
    Ok(usable.map(|node| Target { id: node.id, name: node.name() }).collect())
}

pub async fn start_move(app: &App, name: &str, source: NodeId, target: NodeId) -> Result<Proposal> {
    let nodes = Nodes::fetch(app).await?;
    let from = nodes.get(source)?;
    let to = nodes.get(target)?;
    let request =
        MoveVolumeRequest { name: name.to_owned(), source: source.to_string(), target: Some(target.to_string()) };
    let operation = Operation::MoveVolume(request);

    // Only the managers know which other volumes and tasks would move too.
    let plan = operation.plan(app.client()).await?;
    let volumes = plan.volume_move.map(VolumeMove::try_from).transpose()?.map(|planned| planned.names());
    let command = ["volume", "move", "--from", &nodes.argument(from), "--to", &nodes.argument(to), name];
    Ok(Proposal::new(format!("Volume {name}"), revision((volumes, &plan.services)), operation, &command)
        .note(format!("The files are copied to {}, verified, and then deleted from {}.", to.name(), from.name()))
        .note_if(
            !plan.services.is_empty(),
            "The tasks run during the first copy, and stop while the last changes are copied and verified.",
        ))
}

pub async fn cancel_move(app: &App, name: &str, node: NodeId) -> Result<Proposal> {
    let moves = app.client().control.list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner().moves;
    let moves = moves.into_iter().map(VolumeMove::try_from).collect::<Result<Vec<_>, api::Error>>()?;
    let Some(current) = moves.iter().find(|it| it.involves(node) && it.volumes.contains_key(name)) else {
        return Err(ApiError::conflict(format!("volume {name} is not being moved; the move may just have ended")));
    };
    let nodes = Nodes::fetch(app).await?;
    let source = nodes.get(current.source)?;
    let operation = Operation::CancelMove(current.id.to_string());
    let command = ["volume", "move", "--cancel", "--from", &nodes.argument(source), name];
    Ok(Proposal::new(format!("The move of volume {name}"), revision(current.id), operation, &command)
        .note(format!("The data of {} stays on {}, and the partial copy is deleted.", current.names(), source.name()))
        .note("Tasks that the move has stopped start again."))
}
