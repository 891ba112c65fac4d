//! Dependency order: the leader starts a task only after its service's dependencies have actually met their conditions.
//! When a service and its dependency are removed together, the dependency stops last.

use std::collections::{BTreeMap, BTreeSet};

use manager::state::{Event, State};
use model::{ContainerId, DependencyCondition, Service, ServiceId, Task, TaskState};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug, Default)]
pub struct Dependencies {
    /// For each service, the conditions that any of its containers has ever met.
    met: BTreeMap<ServiceId, History>,
    /// The spec versions of which a container has started.
    started: BTreeSet<(ServiceId, u64)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct History {
    started: bool,
    healthy: bool,
    completed: bool,
}

impl History {
    fn satisfies(self, condition: DependencyCondition) -> bool {
        match condition {
            DependencyCondition::ServiceStarted => self.started,
            DependencyCondition::ServiceHealthy => self.healthy,
            DependencyCondition::ServiceCompletedSuccessfully => self.completed,
        }
    }
}

impl Invariant for Dependencies {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::Started { node, container } => {
                let task =
                    world.nodes[*node].containers.get(container).and_then(|it| world.state().tasks.get(&it.task));
                self.started.extend(task.map(|task| (task.service, task.spec_version)));
                self.record(world, *node, container, |history| history.started = true)
            }
            Observation::Exited { node, container, code: 0 } => {
                self.record(world, *node, container, |history| history.completed = true);
            }
            Observation::HealthCheckPassed { node, container } => {
                self.record(world, *node, container, |history| history.healthy = true)
            }
            Observation::Entry { before, base_state, author: Author::Leader, touched, .. } => {
                for event in *touched {
                    let Event::Task(id) = event else { continue };
                    let Some(task) = world.state().tasks.get(id) else { continue };
                    let old = before.tasks.get(id);
                    if task.desired == TaskState::Running && old.is_none_or(|old| old.desired < TaskState::Running) {
                        self.check_start_order(world, before, task)?;
                    }
                    if task.desired == TaskState::Remove && old.is_some_and(|old| old.desired < TaskState::Remove) {
                        check_removal_order(base_state, world.state(), task)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Dependencies {
    fn record(&mut self, world: &World, node: usize, container: &ContainerId, update: impl FnOnce(&mut History)) {
        if let Some(record) = world.nodes[node].containers.get(container).filter(|it| it.member_name().is_none()) {
            update(self.met.entry(record.service).or_default());
        }
    }

    fn check_start_order(&self, world: &World, before: &State, task: &Task) -> Result<(), String> {
        let state = world.state();
        let Some(service) = state.services.get(&task.service) else { return Ok(()) };
        let Some(member) = &service.spec.stack else { return Ok(()) };

        // Each spec version waits for its dependencies only once. If one of its tasks may run, so may that task's
        // replacements and successors.
        let has_started = |other: &Task| other.spec_version == task.spec_version && other.desired == TaskState::Running;
        let has_run = self.started.contains(&(service.id, task.spec_version));
        if service.spec.is_swarm() && (has_run || before.tasks_of(service.id).any(has_started)) {
            return Ok(());
        }

        // The leader completes a user's restart that raced with the container's exit. As with `docker restart`, such a
        // request does not wait for dependencies.
        let has_open_restart =
            |old: &Task| old.status.container.as_ref().is_some_and(|it| it.restarts_done < old.intent.restarts);

        // Neither does the retry of a start that was already allowed.
        let is_retried = |old: &Task| old.desired == TaskState::Running && old.status.failed_to_start();
        let predecessor = task.predecessor.and_then(|id| before.tasks.get(&id));
        if predecessor.is_some_and(|old| has_open_restart(old) || is_retried(old)) {
            return Ok(());
        }

        for (key, dependency) in &service.spec.depends_on {
            let Some(other) = state.service_of_stack(&member.stack, key).filter(|other| !other.removing) else {
                continue;
            };
            let history = self.met.get(&other.id).copied().unwrap_or_default();
            if other.spec.mode.slots() != Some(0) && !history.satisfies(dependency.condition) {
                return Err(format!(
                    "{} was allowed to start, but its dependency {key} has never met {:?}",
                    task.name, dependency.condition
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a task of a removed service is not removed while a dependent service still has tasks. Only dependents
/// that the leader knew were also being removed are considered.
fn check_removal_order(decided_on: &State, state: &State, task: &Task) -> Result<(), String> {
    let removing = decided_on.services.get(&task.service).filter(|service| service.removing);
    let Some(member) = removing.and_then(|service| service.spec.stack.as_ref()) else { return Ok(()) };
    let is_left = |other: &&Service| {
        let is_removing = other.removing && state.services.get(&other.id).is_some_and(|now| now.removing);
        let depends = other.id != task.service && other.spec.depends_on.contains_key(&member.key);
        is_removing && depends && state.tasks_of(other.id).next().is_some()
    };
    match decided_on.services_of_stack(&member.stack).find(is_left) {
        Some(other) => Err(format!("{} was stopped before {}, which depends on it", task.name, other.spec.name)),
        None => Ok(()),
    }
}
