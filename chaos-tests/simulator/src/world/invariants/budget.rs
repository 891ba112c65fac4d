//! The leader stops no serving replica if more slots than the availability budget allows would then be down.
//!
//! Scaling and removal are exempt, and so is an eviction that has waited for the progress deadline. Replicas that share
//! a volume can only move together, and count as one.

use std::collections::BTreeMap;
use std::time::Duration;

use manager::state::{Event, State};
use model::{Availability, NodeState, Service, SlotKey, Task, TaskId, TaskState};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

/// When the deadline of each task began: when it first had to leave its node, or first got a replacement.
#[derive(Debug, Default)]
pub struct Budget(BTreeMap<TaskId, Duration>);

impl Invariant for Budget {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, base_state, author, touched, .. } = *observation else { return Ok(()) };
        let state = world.state();
        let changed = touched.iter().filter_map(|event| if let Event::Task(id) = event { Some(id) } else { None });

        let mut affected = Vec::from_iter(changed.clone().filter_map(|id| state.tasks.get(id)));
        if author == Author::User {
            affected.extend(state.tasks.values());
        }
        let created = affected.iter().filter(|task| !before.tasks.contains_key(&task.id));
        let replaced = created.flat_map(|new| state.tasks_in_slot(new.service, new.slot_key()));
        let replaced = replaced.filter(|old| before.tasks.contains_key(&old.id));
        for task in affected.iter().map(|task| &***task).filter(|task| must_leave(state, task)).chain(replaced) {
            self.0.entry(task.id).or_insert(world.now());
        }

        let is_live = |state: &State, id: &TaskId| state.tasks.get(id).is_some_and(|task| task.is_live());
        let stopped = changed.filter(|id| author == Author::Leader && is_live(before, id) && !is_live(state, id));
        let stopped = Vec::from_iter(stopped.copied());

        // The entry that ends a release also removes the services that it prunes, or the slots that it rolls back.
        let stays =
            |task: &Task| state.services.get(&task.service).is_some_and(|it| !it.removing && it.has_slot(task.slot));
        let tasks = stopped.iter().filter_map(|id| base_state.tasks.get(id));
        let mut serving = tasks.filter(|task| serves(base_state, task) && stays(task));
        serving.try_for_each(|task| self.check_stop(base_state, task, &stopped, world.now()))
    }
}

impl Budget {
    /// Checks the decision to stop `task` as one of `stopped`, against the `state` that the leader saw.
    fn check_stop(&self, state: &State, task: &Task, stopped: &[TaskId], now: Duration) -> Result<(), String> {
        let Some(service) = state.services.get(&task.service) else { return Ok(()) };
        // No simulated service has a rollback configuration with other limits.
        let Some(config) = service.spec.update_config() else { return Ok(()) };
        let is_overdue = |other: &Task| {
            must_leave(state, other) && self.0.get(&other.id).is_some_and(|at| *at + config.progress_deadline <= now)
        };
        if service.spec.mode.is_job() || is_overdue(task) {
            return Ok(());
        }

        let mut down = slots(state, service);
        let limit = match (service.spec.min_available, config.parallelism) {
            (Some(minimum), _) => down.len().saturating_sub(minimum as usize),
            (None, 0) => down.len(),
            (None, parallelism) => parallelism as usize,
        };
        let fills_slot = |other: &Task| {
            if stopped.contains(&other.id) && serves(state, other) {
                return is_overdue(other) || other.id != task.id && move_together(state, task, other);
            }
            serves(state, other) || other.is_live() && other.status.state == TaskState::Complete
        };
        down.retain(|slot| !state.tasks_in_slot(service.id, *slot).any(fills_slot));

        if down.contains(&task.slot_key()) && down.len() > limit {
            return Err(format!("stopping {} exceeds the availability budget: {down:?} are down", task.name));
        }
        Ok(())
    }
}

fn must_leave(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    node.zip(state.services.get(&task.service)).is_some_and(|(node, service)| {
        let placement = service.placement_for(task.spec_version);
        node.spec.availability == Availability::Drain || placement.unmet(node).or(service.unmet_grant(node)).is_some()
    })
}

fn move_together(state: &State, one: &Task, other: &Task) -> bool {
    let move_of = |task: &Task| task.volumes.keys().find_map(|name| Some(state.move_of(name, task.node?)?.id));
    move_of(one).is_some() && move_of(one) == move_of(other)
}

pub(super) fn serves(state: &State, task: &Task) -> bool {
    let node = task.node.and_then(|node| state.nodes.get(&node));
    task.is_live() && task.status.is_serving() && node.is_some_and(|node| node.state != NodeState::Down)
}

/// Returns the slots that should have a replica. A global service has none on a node that is down or not active.
pub(super) fn slots(state: &State, service: &Service) -> Vec<SlotKey> {
    if let Some(count) = service.spec.mode.slots() {
        return service.slots.numbers(count).map(SlotKey::Slot).collect();
    }

    let active = state.nodes.values().filter(|node| node.spec.availability == Availability::Active);
    let eligible = active.filter(|node| node.state == NodeState::Ready && service.may_run_on(node));
    eligible.map(|node| SlotKey::Node(node.id)).collect()
}
