//! A task does not count as running if it has never passed its health check, or if it is in a crash loop.

use std::collections::{BTreeMap, BTreeSet};

use manager::state::Event;
use model::ContainerId;

use super::{Invariant, Observation};
use crate::mutant::placement::counts_as_running;
use crate::stacks::{Behaviour, has_health_check};
use crate::world::World;

#[derive(Debug, Default)]
pub struct RunningCounts {
    /// The containers that have passed a health check.
    passed: BTreeSet<ContainerId>,
    /// The number of starts by container and daemon incarnation. As in Docker, a new daemon may reset a restart count.
    starts: BTreeMap<(ContainerId, u64), u32>,
}

impl Invariant for RunningCounts {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        if let Observation::HealthCheckPassed { container, .. } = observation {
            self.passed.insert(*container);
        }
        if let Observation::Started { node, container } = *observation {
            *self.starts.entry((container, world.nodes[node].incarnation)).or_default() += 1;
        }

        let Observation::Entry { touched, .. } = observation else { return Ok(()) };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let task = world.state().tasks.get(id).filter(|task| counts_as_running(world.mutant, world.state(), task));
            let Some(task) = task else { continue };
            let Some(container) = &task.status.container else { continue };
            if has_health_check(&task.spec.container) && !self.passed.contains(&container.id) {
                return Err(format!("{} counts as running, but has never been healthy", task.name));
            }

            let Some(node) = task.node.and_then(|node| world.node(node)) else { continue };
            let record = node.containers.get(&container.id).filter(|it| it.status == task.status);
            let keeps_exiting = self.starts.get(&(container.id, node.incarnation)).is_some_and(|starts| *starts > 3)
                && record.is_some_and(|it| it.requested_runs == 0 && it.fencing_token.is_none());
            if keeps_exiting && Behaviour::from_spec(&task.spec.container) == Behaviour::Fails {
                return Err(format!("{} counts as running, but is in a crash loop", task.name));
            }
        }
        Ok(())
    }
}
