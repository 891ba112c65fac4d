//! Until its promotion, a new version runs only in canary tasks, and gets no traffic from the kernel's load balancers.
//! The leader promotes only a version that has answered enough requests without errors.

use model::{CanaryPhase, Promotion, Service, ServiceEndpoint};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct Canary;

impl Invariant for Canary {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Entry { before, author: Author::Leader, .. } => {
                before.services.values().filter(|it| it.stable().is_some()).try_for_each(|it| check_step(world, it))
            }
            Observation::Dispatched(node) => {
                let Some(session) = world.manager.sessions.get(node) else { return Ok(()) };
                session.sent.endpoints.values().try_for_each(|endpoint| check_endpoint(world, endpoint))
            }
            _ => Ok(()),
        }
    }
}

fn check_step(world: &World, before: &Service) -> Result<(), String> {
    let after = world.state().services.get(&before.id).and_then(Service::canary);
    let Some((status, config)) = after.zip(before.spec.canary()) else { return Ok(()) };
    let name = &before.spec.name;
    let counts = status.evidence.canary;
    if status.phase != CanaryPhase::Promoted {
        let early =
            world.state().tasks_of(before.id).find(|it| !it.is_canary() && it.spec_version == before.spec_version);
        early.map_or(Ok(()), |task| Err(format!("{} runs a version that was not promoted", task.name)))
    } else if config.promote == Promotion::Manual {
        Err(format!("{name} was promoted without a user"))
    } else if counts.errors() > 0 {
        Err(format!("{name} was promoted despite its errors"))
    } else if counts.requests() < config.min_requests.into() {
        Err(format!("{name} was promoted without enough requests"))
    } else {
        Ok(())
    }
}

fn check_endpoint(world: &World, endpoint: &ServiceEndpoint) -> Result<(), String> {
    let state = world.state();
    let Some(service) = state.services.get(&endpoint.service).filter(|it| it.stable().is_some()) else { return Ok(()) };
    let mut serving = endpoint.backends.iter().filter(|it| it.is_serving).filter_map(|it| state.tasks.get(&it.task));
    match serving.find(|task| task.spec_version == service.spec_version) {
        Some(task) => Err(format!("{} is load-balanced before its promotion", task.name)),
        None => Ok(()),
    }
}
