//! A completed job task stays completed: its slot does not run again unless a user requests it.

use std::collections::BTreeMap;

use manager::state::Event;
use model::{ContainerId, ServiceId, SlotKey, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

/// Tracks which job containers and slots have completed.
#[derive(Debug, Default)]
pub struct Jobs {
    /// For each container, the count of user-requested reruns at the start of its last run, and whether that run
    /// succeeded.
    runs: BTreeMap<ContainerId, (u64, bool)>,
    /// The container that completed each slot according to the managers, keyed by service, iteration and slot.
    done: BTreeMap<(ServiceId, u64, SlotKey), ContainerId>,
}

impl Invariant for Jobs {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Entry { before, touched, .. } => {
                for event in touched {
                    let Event::Task(id) = event else { continue };
                    let old = before.tasks.get(id);
                    let now = world.state().tasks.get(id);
                    let Some(task) = now.or(old) else { continue };
                    let slot = (task.service, task.run.unwrap_or(task.spec_version), task.slot_key());
                    let is_done = now.is_some_and(|task| task.is_live() && task.status.state == TaskState::Complete);
                    match task.status.container.as_ref().filter(|_| is_done) {
                        Some(container) => drop(self.done.insert(slot, container.id)),
                        None => drop(self.done.remove(&slot)),
                    }
                }
            }
            Observation::Exited { container, code: 0, .. } => {
                self.runs.entry(container).and_modify(|(_, is_done)| *is_done = true);
            }
            Observation::Started { node, container } => {
                let Some(record) = world.nodes[node].containers.get(&container).filter(|record| record.is_job) else {
                    return Ok(());
                };
                if self.runs.insert(container, (record.requested_runs, false)) == Some((record.requested_runs, true)) {
                    return Err(format!("{} was run again after it had completed", record.name));
                }

                let task = world.state().tasks.get(&record.task).filter(|task| task.is_live());
                let by = task.and_then(|task| {
                    self.done.get(&(task.service, task.run.unwrap_or(task.spec_version), task.slot_key()))
                });
                if by.is_some_and(|by| *by != container) {
                    return Err(format!("{} was started in a slot that another container has completed", record.name));
                }
            }
            Observation::Restored => self.done.clear(),
            _ => {}
        }
        Ok(())
    }
}
