//! Deploying an unchanged Compose service replaces its stale replicas and no others.

use manager::state::{Command, Recreate, State};
use model::Task;

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct StaleReplicas;

impl Invariant for StaleReplicas {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, entry, .. } = observation else { return Ok(()) };
        let [Command::ApplyStack(apply)] = &entry.commands[..] else { return Ok(()) };
        let after = world.state();
        if apply.recreate != Recreate::Changed || before.networks != after.networks {
            return Ok(());
        }

        for spec in apply.stack.services.iter().filter(|spec| !spec.is_swarm()) {
            let Some((old, new)) = before.service_named(&spec.name).zip(after.service_named(&spec.name)) else {
                continue;
            };
            for task in before.tasks_of(old.id).filter(|task| old.spec == new.spec && is_current(before, task)) {
                let is_stale = apply.stale_tasks.contains(&task.id);
                if after.tasks.get(&task.id).is_some_and(|now| is_current(after, now) == is_stale) {
                    let mistake = if is_stale { "stale but is kept" } else { "up to date but is replaced" };
                    return Err(format!("task {} is {mistake}", task.name));
                }
            }
        }
        Ok(())
    }
}

fn is_current(state: &State, task: &Task) -> bool {
    task.is_live() && state.services.get(&task.service).is_some_and(|it| it.spec_version == task.spec_version)
}
