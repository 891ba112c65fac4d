//! An unready task gets no traffic, and its node does not stop it as unhealthy. `no_spurious_restart` checks that the
//! leader does not replace it.

use manager::state::Event;
use model::{Health, Task};

use super::{Invariant, Observation};
use crate::mutant::recovery::has_health;
use crate::stacks::Behaviour;
use crate::world::World;

#[derive(Debug)]
pub struct Unready;

impl Invariant for Unready {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let tasks = &world.state().tasks;
        match *observation {
            Observation::Dispatched(node) => {
                let Some(session) = world.manager.sessions.get(&node) else { return Ok(()) };
                let backends = session.sent.endpoints.values().flat_map(|endpoint| &endpoint.backends);
                let mut used = backends.filter(|it| it.is_serving).filter_map(|it| tasks.get(&it.task));
                if let Some(task) = used.find(|task| has_health(task, Health::Unready)) {
                    return Err(format!("node {node} routes to the unready task {}", task.name));
                }
            }
            Observation::Entry { touched, .. } => {
                for event in touched {
                    let Event::Task(id) = event else { continue };
                    if let Some(task) = tasks.get(id).filter(|it| is_alive(it) && has_health(it, Health::Unhealthy)) {
                        return Err(format!("{} is restarted although it passes its liveness probe", task.name));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns whether the task has probes, of which only readiness can fail.
fn is_alive(task: &Task) -> bool {
    let spec = &task.spec.container;
    !spec.probes.is_empty() && Behaviour::from_spec(spec) == Behaviour::Serves
}
