//! Dependency order: the leader starts a task only after its service's dependencies have actually met their conditions.
//! When both are removed, a dependency stops after its dependents.

use std::collections::BTreeMap;

use manager::state::{Event, State};
use model::{ContainerId, DependencyCondition, Service, ServiceId, Task, TaskState};

use super::{Invariant, Moment};
use crate::event::Author;
use crate::world::World;

/// For each service, the conditions that any of its containers has ever met.
#[derive(Debug, Default)]
pub struct Dependencies(BTreeMap<ServiceId, History>);

#[derive(Debug, Clone, Copy, Default)]
struct History {
    started: bool,
    healthy: bool,
    completed: bool,
}

impl History {
    fn allows(self, condition: DependencyCondition) -> bool {
        match condition {
            DependencyCondition::ServiceStarted => self.started,
            DependencyCondition::ServiceHealthy => self.healthy,
            DependencyCondition::ServiceCompletedSuccessfully => self.completed,
        }
    }
}

impl Invariant for Dependencies {
    fn check(&mut self, world: &World, moment: &Moment<'_>) -> Result<(), String> {
        match moment {
            Moment::Begins { node, container } => self.note(world, *node, container, |history| history.started = true),
            Moment::Ends { node, container, code: 0 } => {
                self.note(world, *node, container, |history| history.completed = true);
            }
            Moment::Passes { node, container } => self.note(world, *node, container, |history| history.healthy = true),
            Moment::Entry { before, decided_on, author: Author::Leader, touched, .. } => {
                for event in *touched {
                    let Event::Task(id) = event else { continue };
                    let Some(task) = world.state().tasks.get(id) else { continue };
                    let old = before.tasks.get(id);
                    if task.desired == TaskState::Running && old.is_none_or(|old| old.desired < TaskState::Running) {
                        self.met(world, before, task)?;
                    }
                    if task.desired == TaskState::Remove && old.is_some_and(|old| old.desired < TaskState::Remove) {
                        goes_last(decided_on, world.state(), task)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Dependencies {
    fn note(&mut self, world: &World, node: usize, container: &ContainerId, note: impl FnOnce(&mut History)) {
        if let Some(record) = world.nodes[node].containers.get(container) {
            note(self.0.entry(record.service).or_default());
        }
    }

    fn met(&self, world: &World, before: &State, task: &Task) -> Result<(), String> {
        let state = world.state();
        let Some(service) = state.services.get(&task.service) else { return Ok(()) };
        let Some(member) = &service.spec.stack else { return Ok(()) };
        // Each spec version waits for its dependencies only once. If one of its tasks may run, so may that task's
        // replacements and successors.
        let has_begun = |other: &Task| other.spec_version == task.spec_version && other.desired == TaskState::Running;
        if service.spec.rolls() && before.tasks_of(service.id).any(has_begun) {
            return Ok(());
        }
        for (key, dependency) in &service.spec.depends_on {
            let Some(other) = state.service_of_stack(&member.stack, key).filter(|other| !other.removing) else {
                continue;
            };
            let history = self.0.get(&other.id).copied().unwrap_or_default();
            if other.spec.mode.slots() != Some(0) && !history.allows(dependency.condition) {
                return Err(format!(
                    "{} was allowed to start, but its dependency {key} has never met {:?}",
                    task.name, dependency.condition
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a task is removed only after the tasks of all dependent services that the leader knew were also being
/// removed.
fn goes_last(decided_on: &State, state: &State, task: &Task) -> Result<(), String> {
    let removing = decided_on.services.get(&task.service).filter(|service| service.removing);
    let Some(member) = removing.and_then(|service| service.spec.stack.as_ref()) else { return Ok(()) };
    let is_left = |other: &&Service| {
        let goes = other.removing && state.services.get(&other.id).is_some_and(|now| now.removing);
        let depends = other.id != task.service && other.spec.depends_on.contains_key(&member.key);
        goes && depends && state.tasks_of(other.id).next().is_some()
    };
    match decided_on.services_of_stack(&member.stack).find(is_left) {
        Some(other) => Err(format!("{} was stopped before {}, which depends on it", task.name, other.spec.name)),
        None => Ok(()),
    }
}
