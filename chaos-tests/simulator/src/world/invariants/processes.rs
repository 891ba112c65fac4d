//! No node runs two processes for the same service slot, and every process belongs to a container whose task is not in
//! a terminal state.

use std::collections::{BTreeMap, BTreeSet};

use manager::state::Event;
use model::{Service, ServiceId, TaskState, UpdateOrder};

use super::stop_first::stops_first;
use super::{Invariant, Observation};
use crate::world::{ContainerRecord, Shim, World};

/// The service spec versions that have had the `start-first` update order at some point.
#[derive(Debug, Default)]
pub struct Processes(BTreeSet<(ServiceId, u64)>);

impl Invariant for Processes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        if let Observation::Entry { touched, .. } = observation {
            let services = touched.iter().filter_map(|event| match event {
                Event::Service(id) => world.state().services.get(id),
                _ => None,
            });
            let starts_first = |service: &&Service| service.spec.is_swarm() && !stops_first(service);
            self.0.extend(services.filter(starts_first).map(|service| (service.id, service.spec_version)));
        }

        let Observation::Node(index) = *observation else { return Ok(()) };
        let node = &world.nodes[index];
        let mut slots = BTreeMap::new();
        for (id, _) in node.shims.iter().filter(|(_, shim)| Shim::is_running(shim)) {
            let Some(record) = node.containers.get(id) else {
                return Err(format!("node {index}: a process is running without a container ({})", id.short()));
            };

            // A terminal task may be replaced, so its process must have exited.
            if record.status.state.is_terminal() {
                return Err(format!(
                    "node {index}: {} is {} but its process is still running",
                    record.name, record.status.state
                ));
            }

            // A slot may briefly run twice during a start-first update, or if one task was orphaned.
            if self.may_overlap(world, record) {
                continue;
            }

            let other = slots.insert((record.service, record.slot), record);
            if let Some(other) =
                other.filter(|other| !other.shares_group_with(record) && !is_reschedule(world, other, record))
            {
                return Err(format!("node {index}: {} and {} are running in the same slot", other.name, record.name));
            }
        }
        Ok(())
    }
}

/// Returns whether one task replaces the other because of rescheduling. The update order does not apply then, and the
/// replacement may land on the same node.
fn is_reschedule(world: &World, one: &ContainerRecord, other: &ContainerRecord) -> bool {
    let tasks = [one, other].map(|record| world.state().tasks.get(&record.task));
    let [Some(one), Some(other)] = tasks else { return true };
    one.spec_version == other.spec_version && (!one.is_live() || !other.is_live())
}

impl Processes {
    /// Returns whether another process may run in the same slot as `record`.
    fn may_overlap(&self, world: &World, record: &ContainerRecord) -> bool {
        let state = world.state();
        // If the service was removed, all of its tasks are being removed too.
        let Some(service) = state.services.get(&record.service) else { return true };
        if !service.spec.is_swarm() {
            // A schedule does not wait for a run that was lost with its node.
            let is_lost = state.tasks.get(&record.task).is_none_or(|task| task.status.state == TaskState::Orphaned);
            return service.is_scheduled() && is_lost;
        }

        let Some(task) = state.tasks.get(&record.task) else { return true };
        let is_orphaned = task.status.state == TaskState::Orphaned;
        let declared = std::iter::once(&service.spec).chain(service.previous_spec());
        let mut orders = declared.map(|spec| spec.update_config().map(|it| spec.with_default_order(it).order));

        // The next run of a job does not wait for the previous run to exit.
        is_orphaned
            || service.spec.mode.is_job()
            || orders.any(|order| order != Some(UpdateOrder::StopFirst))
            || self.0.contains(&(service.id, task.spec_version))
    }
}
