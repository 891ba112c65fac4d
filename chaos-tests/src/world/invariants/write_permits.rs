//! A task starts no container that can write while the managers believe that it needs a permit.

use std::collections::BTreeSet;

use model::TaskId;

use super::{Invariant, Observation};
use crate::world::World;

/// The tasks that have had a permit. A restore makes the managers forget some of them.
#[derive(Debug, Default)]
pub struct WritePermits(BTreeSet<TaskId>);

impl Invariant for WritePermits {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let needs_permit = |id: &TaskId| world.state().tasks.get(id).is_some_and(|task| task.needs_write_permit);
        match *observation {
            Observation::Entry { touched, .. } => {
                let tasks = touched.iter().filter_map(|event| match event {
                    manager::state::Event::Task(id) => Some(*id),
                    _ => None,
                });
                self.0.extend(tasks.filter(|id| !needs_permit(id)));
            }
            Observation::Started { node, container } => {
                let Some(record) = world.nodes[node].containers.get(&container) else { return Ok(()) };
                let can_write = record.member_name().is_none() || !record.spec.mounts.is_empty();
                if can_write && needs_permit(&record.task) && !self.0.contains(&record.task) {
                    return Err(format!("{} started without a write permit", record.name));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
