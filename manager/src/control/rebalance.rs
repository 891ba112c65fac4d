//! Plans or starts moving tasks to less loaded nodes.

use std::collections::BTreeSet;

use api::control::{RebalanceReply, RebalanceRequest, TaskMove};
use model::{NodeId, ServiceId};
use tonic::Status;

use super::{ControlApi, parse, to_status};
use crate::scheduler::rebalance::{Move, all};
use crate::state::{Command, State};

pub async fn rebalance(api: &ControlApi, request: RebalanceRequest) -> Result<RebalanceReply, Status> {
    let named = request.services.iter().map(|id| parse(id)).collect::<Result<BTreeSet<ServiceId>, Status>>()?;
    let state = api.store.snapshot();
    let is_meant = |id: &ServiceId| named.is_empty() || named.contains(id);
    let meant = state.services.values().filter(|service| is_meant(&service.id) && !service.removing);
    let (stay, may): (Vec<_>, Vec<_>) = meant.partition(|service| service.spec.stays().is_some());
    let moves = all(&state, &may.iter().map(|service| service.id).collect::<Vec<_>>());
    let moving: BTreeSet<ServiceId> =
        moves.iter().filter_map(|found| Some(state.tasks.get(&found.task)?.service)).collect();
    let begin = may.into_iter().filter(|service| moving.contains(&service.id));
    let commands: Vec<Command> = begin
        .map(|service| Command::SetRebalance { service: service.id, on: true, seen: service.meta.version })
        .collect();
    if !request.plan && !commands.is_empty() {
        api.store.propose_for(&api.asked, commands).await.map_err(|error| to_status(&error))?;
    }
    let stays =
        stay.into_iter().filter_map(|service| Some((service.spec.name.clone(), service.spec.stays()?.to_owned())));
    Ok(RebalanceReply { moves: moves.iter().filter_map(|found| told(&state, found)).collect(), stays: stays.collect() })
}

fn told(state: &State, found: &Move) -> Option<TaskMove> {
    let task = state.tasks.get(&found.task)?;
    let name = |node: NodeId| state.nodes.get(&node).map(|node| node.description.hostname.clone()).unwrap_or_default();
    let (from, to) = (name(found.from), name(found.to));
    let (own, tasks) = (found.own, found.tasks);
    let reason = match (own.0 > own.1 + 1, tasks.0 > tasks.1 + 1) {
        (true, _) => format!("{from} has {} tasks of this service, {to} has {}", own.0, own.1),
        (false, true) => format!("{from} has {} tasks, {to} has {}", tasks.0, tasks.1),
        (false, false) => "the move spreads tasks according to the service's placement preferences".into(),
    };
    Some(TaskMove { task: task.name.clone(), service: task.service.to_string(), from, to, reason })
}
