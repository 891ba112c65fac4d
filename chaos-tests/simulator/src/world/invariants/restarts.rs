//! A process starts only when its task may run, and restarts only if its restart policy or a user requests it.

use std::collections::BTreeSet;

use model::{RestartCondition, TaskId, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug, Default)]
pub struct Restarts {
    /// The tasks that were allowed to run at an earlier start. A restored backup may be from before that.
    allowed: BTreeSet<TaskId>,
}

impl Invariant for Restarts {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, container } = observation else { return Ok(()) };
        let Some(record) = world.nodes[*node].containers.get(container) else { return Ok(()) };
        // A member has no restart policy, because its group restarts it.
        let runs_once = record.member_name().is_none() && record.spec.restart.condition == RestartCondition::No;
        if runs_once && record.runs > 1 + record.requested_runs {
            return Err(format!("{} was restarted without a restart policy or a user request", record.name));
        }

        let Some(task) = world.state().tasks.get(&record.task) else { return Ok(()) };
        if task.desired >= TaskState::Running {
            self.allowed.insert(task.id);
        } else if !self.allowed.contains(&task.id) {
            return Err(format!("{} was started before its task was allowed to run", record.name));
        }
        Ok(())
    }
}
