//! No task with a choice of nodes is assigned next to a task from which a required rule of either service separates it.

use manager::state::State;
use model::{Node, Task};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct AntiAffinity;

impl Invariant for AntiAffinity {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, .. } = observation else { return Ok(()) };
        let assigned = observation.assigned_tasks(world);
        if assigned.is_empty() {
            return Ok(());
        }

        let services = base_state.services_kept_apart();
        let active =
            services.iter().flat_map(|id| world.state().tasks_of(*id)).filter(|it| !it.status.state.is_terminal());
        for other in active.filter_map(|task| Some((task, base_state.nodes.get(&task.node?)?))) {
            for &new in assigned.iter().filter(|(task, _)| !task.is_tied_to_node()) {
                if avoids(base_state, new, other) || avoids(base_state, other, new) {
                    return Err(format!("{} was assigned next to {} despite anti-affinity", new.0.name, other.0.name));
                }
            }
        }
        Ok(())
    }
}

fn avoids(state: &State, (task, node): (&Task, &Node), (other, other_node): (&Task, &Node)) -> bool {
    let is_exempt = task.service == other.service && (task.slot == other.slot || task.is_canary() || other.is_canary());
    let Some(owner) = state.services.get(&task.service).filter(|_| !is_exempt) else { return false };

    owner.stable_spec().placement.anti_affinity.iter().any(|rule| {
        rule.is_required
            && rule.domain(node) == rule.domain(other_node)
            && state.avoided_service(owner, rule).is_some_and(|it| it.id == other.service)
    })
}
