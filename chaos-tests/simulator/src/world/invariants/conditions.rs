//! Tasks and traffic avoid nodes with conditions, but only if there is an alternative.

use manager::state::State;
use model::{Backend, Node, NodeId, NodeState, ServiceEndpoint, Task};

use super::placement::ineligibility;
use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct Conditions;

impl Invariant for Conditions {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Entry { base_state, .. } => observation
                .assigned_tasks(world)
                .into_iter()
                .try_for_each(|(task, node)| check_placement(base_state, task, node)),
            Observation::Dispatched(node) => {
                let Some(session) = world.manager.sessions.get(node) else { return Ok(()) };
                let mut endpoints = session.sent.endpoints.values();
                endpoints.try_for_each(|endpoint| check_backends(world.state(), world.nodes[*node].id, endpoint))
            }
            _ => Ok(()),
        }
    }
}

/// Checks the first attempts of tasks that compete for nothing, and so fit on every eligible node.
fn check_placement(state: &State, task: &Task, node: &Node) -> Result<(), String> {
    let is_healthy = |node: &Node| node.conditions(state.nodes.values()).is_empty();
    let Some(service) = state.services.get(&task.service).filter(|_| !is_healthy(node)) else { return Ok(()) };
    // The same plan may roll the service back.
    let fits_anywhere = task.spec_version == service.spec_version
        && task.failed_attempts == 0
        && task.spec.mounts().next().is_none()
        && task.spec.container.resources.reservations == model::Reservations::default()
        && service.spec.ports.is_empty()
        && service.spec.placement.max_replicas == 0;

    let is_better = |other: &Node| is_healthy(other) && ineligibility(state, other, task).is_none();
    if fits_anywhere && state.nodes.values().any(is_better) {
        return Err(format!("{} was assigned to a node with a condition although a healthy node fits", task.name));
    }
    Ok(())
}

fn check_backends(state: &State, from: NodeId, endpoint: &ServiceEndpoint) -> Result<(), String> {
    let is_isolated = |id| state.nodes.get(&id).is_some_and(|node| node.description.conditions.mesh_unreachable);
    let is_reachable = |backend: &Backend| backend.node == from || !is_isolated(from) && !is_isolated(backend.node);
    let is_up = |backend: &Backend| {
        state.nodes.get(&backend.node).is_some_and(|node| node.state != NodeState::Down && !node.is_stopping())
    };
    let could_serve = |backend: &&Backend| {
        backend.is_serving
            || state
                .tasks
                .get(&backend.task)
                .filter(|task| !is_withheld(state, task))
                .and_then(|task| Backend::from_task(task))
                .is_some_and(|it| it.is_serving)
    };

    let (used, unused): (Vec<&Backend>, Vec<&Backend>) =
        endpoint.backends.iter().filter(could_serve).partition(|backend| backend.is_serving);
    // A route has one target port, so revisions that listen on different ports cannot share its traffic.
    let service = state.services.get(&endpoint.service);
    let changes_routes = service.is_some_and(|it| it.specs().any(|old| old.routes != it.spec.routes));
    let version = |backend: &Backend| state.tasks.get(&backend.task).map(|task| task.spec_version);
    let has_other_port = |backend: &Backend| changes_routes && used.iter().all(|it| version(it) != version(backend));
    let is_usable = |backend: &Backend| is_reachable(backend) && is_up(backend) && !has_other_port(backend);
    if let Some(backend) = unused.iter().find(|backend| used.is_empty() || is_usable(backend)) {
        return Err(format!("node {from} needlessly sends no traffic to {}", backend.name));
    }

    match used.iter().find(|backend| !is_reachable(backend)) {
        Some(backend) if used.iter().any(|other| is_reachable(other)) => {
            Err(format!("node {from} routes to {} through a broken mesh", backend.name))
        }
        _ => Ok(()),
    }
}

/// Returns whether a canary release may keep traffic away from the task.
fn is_withheld(state: &State, task: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    let is_old = task.spec_version != service.spec_version;
    if service.is_in_canary() {
        task.is_canary()
    } else {
        is_old && (task.is_canary() || service.spec.canary().is_some_and(|it| it.is_blue_green()))
    }
}
