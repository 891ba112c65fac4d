//! No task is assigned to a node that was ineligible according to the state that the leader saw.

use manager::state::State;
use model::{Availability, Node, NodeState, Service, Task};

use super::{Invariant, Observation, ports, reservations, volumes};
use crate::event::short_id;
use crate::world::World;

#[derive(Debug)]
pub struct Placement;

impl Invariant for Placement {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, .. } = observation else { return Ok(()) };
        for (task, node) in observation.assigned_tasks(world) {
            // A rollback creates a revision and assigns its tasks in one entry.
            let known = base_state.services.get(&task.service).filter(|it| it.spec_version >= task.spec_version);
            let service = known.or(world.state().services.get(&task.service));
            if let Some(reason) = ineligibility_as(base_state, service, node, task) {
                return Err(format!(
                    "task {} ({}) was assigned to a node that is {reason}",
                    short_id(&task.id),
                    task.name
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether `node` is eligible for `task`, and has the resources, ports and volumes for it.
pub fn fits(state: &State, node: &Node, task: &Task) -> bool {
    ineligibility(state, node, task).is_none()
        && reservations::missing_resource(state, node, task).is_none()
        && !ports::has_conflict(state, node, task)
        && !volumes::lacks_volume(state, node, task)
}

/// Returns why `task` must not be placed on `node`, or `None` if the node is eligible.
pub fn ineligibility(state: &State, node: &Node, task: &Task) -> Option<String> {
    ineligibility_as(state, state.services.get(&task.service), node, task)
}

/// Like [`ineligibility`], with the placement rules of `service`.
fn ineligibility_as(state: &State, service: Option<&Service>, node: &Node, task: &Task) -> Option<String> {
    let has_standby = service.is_some_and(|service| {
        state.standbys.values().any(|it| it.source == node.id && it.services.contains(&service.spec.name))
    });
    let awaits_move = has_standby && node.spec.availability == Availability::Drain;
    if node.spec.availability != Availability::Active && !awaits_move || node.state != NodeState::Ready {
        return Some(format!("{:?} and {:?}", node.spec.availability, node.state));
    }
    if node.is_stopping() {
        return Some("shutting down".into());
    }

    let service = service?;
    let placement = service.placement_for(task.spec_version);
    if placement.node.is_some_and(|pinned| pinned != node.id) || task.pinned_node.is_some_and(|bound| bound != node.id)
    {
        return Some("not the node that the task is pinned to".into());
    }

    if let Some(constraint) = placement.unmet(node).or(service.unmet_grant(node)) {
        return Some(format!("not matched by the constraint {constraint}"));
    }

    let is_other = |other: &&Task| other.node == Some(node.id) && !other.status.state.is_terminal();
    let others = state.tasks_of(task.service).filter(is_other).count();
    let max_replicas = placement.max_replicas as usize;
    (max_replicas > 0 && others >= max_replicas && task.pinned_node.is_none())
        .then(|| format!("already running {others} tasks of the service"))
}
