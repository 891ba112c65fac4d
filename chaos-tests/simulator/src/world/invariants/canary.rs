//! Until its promotion, a new version runs only in canary tasks, and gets no traffic from the kernel's load balancers.
//! The leader promotes only a version that has answered enough requests without errors, in every step.

use model::{CanaryConfig, CanaryPhase, CanaryStatus, Promotion, Service, ServiceEndpoint};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct Canary;

impl Invariant for Canary {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Entry { before, author: Author::Leader, .. } => {
                before.services.values().filter(|it| it.is_in_canary()).try_for_each(|it| check_step(world, it))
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
        check_share(world, before, status, &config)?;

        let early =
            world.state().tasks_of(before.id).find(|it| !it.is_canary() && it.spec_version == before.spec_version);
        early.map_or(Ok(()), |task| Err(format!("{} runs a version that was not promoted", task.name)))
    } else if config.promote == Promotion::Manual {
        Err(format!("{name} was promoted without a user"))
    } else if counts.errors() > 0 {
        Err(format!("{name} was promoted despite its errors"))
    } else if counts.requests() < config.min_requests.into() {
        Err(format!("{name} was promoted without enough requests"))
    } else if !config.is_last_step(status.step) {
        Err(format!("{name} was promoted before its last step"))
    } else {
        Ok(())
    }
}

/// Checks that the share rises one step at a time, on that step's own evidence, and after its tasks were started.
fn check_share(world: &World, before: &Service, new: &CanaryStatus, config: &CanaryConfig) -> Result<(), String> {
    let Some(old) = before.canary().filter(|old| old.step != new.step) else { return Ok(()) };
    let name = &before.spec.name;
    let counts = old.evidence.canary;
    let tasks = world.state().tasks_of(before.id).filter(|task| task.is_canary()).count();

    if new.step != old.step + 1 || counts.errors() > 0 || counts.requests() < u64::from(config.min_requests) {
        Err(format!("{name} left a step that it had not passed"))
    } else if new.release == old.release || new.evidence.requests() > 0 {
        Err(format!("{name} began a step with the requests of another"))
    } else if tasks < before.spec.canary_replicas_at(new.step) as usize {
        Err(format!("{name} has too few tasks for its share"))
    } else {
        Ok(())
    }
}

fn check_endpoint(world: &World, endpoint: &ServiceEndpoint) -> Result<(), String> {
    let state = world.state();
    let Some(service) = state.services.get(&endpoint.service).filter(|it| it.is_in_canary()) else { return Ok(()) };
    let mut serving = endpoint.backends.iter().filter(|it| it.is_serving).filter_map(|it| state.tasks.get(&it.task));
    match serving.find(|task| task.spec_version == service.spec_version) {
        Some(task) => Err(format!("{} is load-balanced before its promotion", task.name)),
        None => Ok(()),
    }
}
