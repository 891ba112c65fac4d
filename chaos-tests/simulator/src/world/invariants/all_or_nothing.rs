//! Once the managers have undone a failed release, every service runs the last release that succeeded. Only exclusive
//! storage can keep a service on the failed one.

use std::collections::BTreeSet;

use manager::state::State;
use model::{Release, ReleaseStatus, Service, ServiceSpec, Task};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

/// The stacks that the managers have rolled back since the last change by a user.
#[derive(Debug, Default)]
pub struct AllOrNothing(BTreeSet<String>);

impl Invariant for AllOrNothing {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Entry { author: Author::User, .. } | Observation::Restored => self.0.clear(),
            Observation::Entry { .. } => {
                let paused = observation.settled_releases(world, ReleaseStatus::Paused);
                let undone = observation.settled_releases(world, ReleaseStatus::RolledBack);
                for failed in undone.into_iter().chain(paused.into_iter().filter(|it| !it.kept.is_empty())) {
                    check_targets(world.state(), failed)?;
                    self.0.insert(failed.stack.clone());
                }
            }
            Observation::LeaderIdle => {
                let mut releases = self.0.iter().filter_map(|stack| world.state().newest_release(stack));
                releases.try_for_each(|failed| check_tasks(world.state(), failed))?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns the services that must return, each with its spec in the last good release. A rollback touches no job.
fn restored<'a>(state: &'a State, failed: &'a Release) -> impl Iterator<Item = (&'a Service, &'a ServiceSpec)> {
    let specs = state.last_good_release(&failed.stack).into_iter().flat_map(|good| {
        let is_job = move |spec: &ServiceSpec| spec.mode.is_job() || spec.is_awaited(good.services.iter());
        good.services.iter().filter(move |spec| spec.schedule.is_some() || !is_job(spec))
    });
    specs.filter(|it| !failed.kept.contains(&it.name)).filter_map(|it| Some((state.service_named(&it.name)?, it)))
}

fn check_targets(state: &State, failed: &Release) -> Result<(), String> {
    let mut kept = failed.kept.iter().filter_map(|name| state.service_named(name));
    if let Some(service) = kept.find(|it| !it.specs().any(ServiceSpec::has_exclusive_storage)) {
        return Err(format!("{} keeps the failed release, although it has no storage", service.spec.name));
    }

    let differs = |(service, good): &(&Service, &ServiceSpec)| {
        !service.removing && (!service.spec.images().eq(good.images()) || service.spec.routes != good.routes)
    };
    match restored(state, failed).find(differs) {
        Some((service, _)) => Err(format!("{} keeps the failed release as its target", service.spec.name)),
        None => Ok(()),
    }
}

/// Checks the services whose rollback has completed. A paused node keeps the task of a global one.
fn check_tasks(state: &State, failed: &Release) -> Result<(), String> {
    for (service, good) in restored(state, failed) {
        let has_returned = !service.has_unfinished_rollout() && !service.is_scheduled() && !good.mode.is_global();
        let is_left = |task: &Task| {
            task.is_live() && task.status.is_serving() && task.spec.container.image != good.container.image
        };
        if has_returned && !service.removing && state.tasks_of(service.id).any(is_left) {
            return Err(format!("a task of {} keeps the failed release", service.spec.name));
        }
    }
    Ok(())
}
