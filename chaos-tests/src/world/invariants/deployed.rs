//! A deployment succeeds only if the new revision serves. A client exits with code 0 only after the leader has
//! completed the update, so by then every slot must have a working container of that revision, and its routes must be
//! active. An update that is configured to tolerate failures makes no such promise.

use std::collections::BTreeSet;

use manager::state::{Event, State};
use model::{ContainerId, FailureAction, Service, Task, UpdateState};

use super::{Invariant, Observation, budget};
use crate::stacks::has_health_check;
use crate::world::World;

/// The containers that have passed a health check, or have started and have none.
#[derive(Debug, Default)]
pub struct Deployed(BTreeSet<ContainerId>);

impl Invariant for Deployed {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::HealthCheckPassed { container, .. } => drop(self.0.insert(container)),
            Observation::Started { node, container } => {
                let record = world.nodes[node].containers.get(&container);
                self.0.extend(record.filter(|it| !has_health_check(&it.spec)).map(|_| container));
            }
            Observation::Entry { before, base_state, touched, .. } => {
                for event in touched {
                    let Event::Service(id) = event else { continue };
                    let Some(service) = world.state().services.get(id).filter(|it| has_succeeded(it)) else { continue };
                    // Deploying the serving revision again has no candidate to prove.
                    if before.services.get(id).is_some_and(Service::has_candidate) {
                        self.check_success(base_state, service)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn has_succeeded(service: &Service) -> bool {
    let config = service.spec.update_config().unwrap_or_default();
    let is_strict = config.failure_action != FailureAction::Continue && config.max_failure_ratio == 0;
    // The update of a job covers only its wait for an earlier run.
    is_strict
        && !service.spec.mode.is_job()
        && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Completed)
}

impl Deployed {
    fn check_success(&self, state: &State, service: &Service) -> Result<(), String> {
        let name = &service.spec.name;
        // A client also waits for the incoming routes.
        let own = service.spec.routes.iter().filter(|route| !service.incoming.routes.contains(route));
        if service.has_candidate() || service.active_routes().ne(own.chain(&service.outgoing.routes)) {
            return Err(format!("the deployment of {name} succeeded without replacing its revision and routes"));
        }

        let works = |task: &Task| {
            let has_worked = task.status.container.as_ref().is_some_and(|it| self.0.contains(&it.id));
            has_worked && task.is_live() && task.spec.container.image == service.spec.container.image
        };
        match budget::slots(state, service).iter().find(|slot| !state.tasks_in_slot(service.id, **slot).any(works)) {
            Some(slot) => Err(format!("the deployment of {name} succeeded without a working task in {slot:?}")),
            None => Ok(()),
        }
    }
}
