//! Plans or starts moving tasks to less loaded nodes.

use std::collections::BTreeSet;

use api::control::{RebalanceRequest, RebalanceResponse, TaskMove};
use model::access::ReadScope;
use model::{NodeId, ServiceId};
use tonic::Status;

use super::{ControlApi, parse};
use crate::scheduling::scheduler::rebalance::{Move, plan_moves};
use crate::state::{Command, State};

pub async fn rebalance(
    api: &ControlApi,
    scope: ReadScope,
    request: RebalanceRequest,
) -> Result<RebalanceResponse, Status> {
    let named = request.services.iter().map(|id| parse(id)).collect::<Result<BTreeSet<ServiceId>, Status>>()?;
    let state = api.store.snapshot();
    let is_selected = |id: &ServiceId| named.is_empty() || named.contains(id);
    let selected = state.services.values().filter(|service| is_selected(&service.id) && !service.removing);
    let selected = selected.filter(|service| scope.includes(service.spec.owning_stack()));
    let (stay, movable): (Vec<_>, Vec<_>) = selected.partition(|service| service.rebalance_blocker().is_some());
    let snapshot = state.clone();
    let ids = Vec::from_iter(movable.iter().map(|service| service.id));
    let moves = super::blocking::run(api.account.clone(), move || plan_moves(&snapshot, &ids)).await?;
    let moving: BTreeSet<ServiceId> =
        moves.iter().filter_map(|found| Some(state.tasks.get(&found.task)?.service)).collect();
    let to_rebalance = movable.into_iter().filter(|service| moving.contains(&service.id));
    let commands: Vec<Command> = to_rebalance
        .map(|service| Command::SetRebalance { service: service.id, on: true, expected_version: service.meta.version })
        .collect();
    if !request.plan && !commands.is_empty() {
        api.propose_all(commands).await?;
    }

    let stays = stay
        .into_iter()
        .filter_map(|service| Some((service.spec.name.clone(), service.rebalance_blocker()?.to_owned())));
    Ok(RebalanceResponse {
        moves: moves.iter().filter_map(|found| describe_move(&state, found)).collect(),
        skipped: stays.collect(),
    })
}

fn describe_move(state: &State, found: &Move) -> Option<TaskMove> {
    let task = state.tasks.get(&found.task)?;
    let name = |node: NodeId| state.nodes.get(&node).map(|node| node.description.hostname.clone()).unwrap_or_default();
    let from = name(found.from);
    let to = name(found.to);
    let own = found.service_tasks;
    let tasks = found.tasks;
    let reason = match (own.0 > own.1 + 1, tasks.0 > tasks.1 + 1) {
        (true, _) => format!("{from} has {} tasks of this service, {to} has {}", own.0, own.1),
        (false, true) => format!("{from} has {} tasks, {to} has {}", tasks.0, tasks.1),
        (false, false) => "the move spreads tasks according to the service's placement preferences".into(),
    };
    Some(TaskMove { task: task.name.clone(), service: task.service.to_string(), from, to, reason })
}
