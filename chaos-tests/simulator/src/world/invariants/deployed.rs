//! The exit code of a deployment is true. A client exits with 0 only after the leader has completed the update or the
//! release. An update completes only when every slot has a working container of its target, unless it is configured to
//! tolerate failures. A release succeeds only when all its services have succeeded on it.

use std::collections::BTreeSet;

use manager::state::{Command, Event, State};
use model::{ContainerId, FailureAction, Release, ReleaseStatus, Service, ServiceId, Task, TaskState, UpdateState};

use super::{Invariant, Observation, budget};
use crate::stacks::has_health_check;
use crate::world::World;

#[derive(Debug, Default)]
pub struct Deployed {
    /// The containers that have passed a health check, or have started and have none.
    working: BTreeSet<ContainerId>,
    /// The services that the latest deployment of their stack has left paused, because it does not declare them.
    undeclared: BTreeSet<ServiceId>,
}

impl Invariant for Deployed {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::HealthCheckPassed { container, .. } => drop(self.working.insert(container)),
            Observation::Started { node, container } => {
                let record = world.nodes[node].containers.get(&container);
                self.working.extend(record.filter(|it| !has_health_check(&it.spec)).map(|_| container));
            }
            Observation::Entry { before, base_state, entry, touched, .. } => {
                entry.commands.iter().for_each(|command| self.record_undeclared(world.state(), command));
                for release in observation.settled_releases(world, ReleaseStatus::Succeeded) {
                    self.check_release([base_state, world.state()], release)?;
                }

                for event in touched {
                    let Event::Service(id) = event else { continue };
                    let Some(service) = world.state().services.get(id).filter(|it| has_succeeded(it)) else { continue };
                    // Deploying the stable revision again has no target to prove.
                    if before.services.get(id).is_some_and(Service::has_new_target) {
                        self.check_success(base_state, service)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn has_completed(state: &State, job: &Service) -> bool {
    state.tasks_of(job.id).any(|task| task.status.state == TaskState::Complete)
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
    fn record_undeclared(&mut self, state: &State, command: &Command) {
        let Command::ApplyStack(apply) = command else { return };
        for service in state.services_of_stack(&apply.stack.name) {
            self.undeclared.remove(&service.id);
            if service.is_paused() && apply.stack.services.iter().all(|spec| spec.name != service.spec.name) {
                self.undeclared.insert(service.id);
            }
        }
    }

    /// Checks the `states` before and after the plan, which can itself complete a service.
    fn check_release(&self, states: [&State; 2], release: &Release) -> Result<(), String> {
        for spec in release.services.iter().filter(|spec| spec.is_swarm() && spec.schedule.is_none()) {
            let has_succeeded = |state: &State| {
                let service = state.service_named(&spec.name);
                let Some(service) = service.filter(|it| !it.removing && !self.undeclared.contains(&it.id)) else {
                    return true;
                };

                if spec.mode.is_job() || state.has_completion_dependents(service) {
                    // A rollback runs no job.
                    release.rollback_of != 0
                        || spec.mode.slots().is_none_or(|it| it == 0)
                        || has_completed(state, service)
                } else {
                    let has_image = service.spec.container.image == spec.container.image;
                    has_image && !service.is_new && !service.has_unfinished_rollout()
                }
            };

            if !states.into_iter().any(has_succeeded) {
                return Err(format!("release {} succeeded without {}", release.number, spec.name));
            }
        }
        Ok(())
    }

    fn check_success(&self, state: &State, service: &Service) -> Result<(), String> {
        let name = &service.spec.name;
        if service.has_new_target() {
            return Err(format!("the deployment of {name} succeeded without replacing its revision"));
        }

        let works = |task: &Task| {
            let has_worked = task.status.container.as_ref().is_some_and(|it| self.working.contains(&it.id));
            has_worked && task.is_live() && task.spec.container.image == service.spec.container.image
        };
        match budget::slots(state, service).iter().find(|slot| !state.tasks_in_slot(service.id, **slot).any(works)) {
            Some(slot) => Err(format!("the deployment of {name} succeeded without a working task in {slot:?}")),
            None => Ok(()),
        }
    }
}
