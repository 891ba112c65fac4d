//! Moves tasks to less loaded nodes. Each service moves one task at a time, and the new task starts before the old one
//! stops.

use std::collections::BTreeSet;

use model::{Service, TaskState, Timestamp};

use super::Plan;
use super::task::{create, new_task};
use crate::scheduling::scheduler::rebalance::next_move;
use crate::state::{Command, IdSource, State};

/// Maximum number of tasks that move concurrently, across all services.
const MAX_CONCURRENT_MOVES: usize = 4;

/// Starts the next moves, and ends rebalancing for services that have nothing left to move.
pub fn reconcile(state: &State, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let mut moving = state.rebalancing_services().filter(|service| is_moving(state, service)).count();
    for service in state.rebalancing_services().filter(|service| !service.removing && !is_busy(state, service)) {
        // The remaining services wait for a move to finish. Stop early, because finding the next move of each is
        // expensive.
        if moving >= MAX_CONCURRENT_MOVES {
            break;
        }

        let _subject = crate::scheduling::crash_site::planning(service);
        let found = next_move(state, service).filter(|_| service.rebalance_blocker().is_none() && !service.is_paused());
        let task = found.and_then(|found| state.tasks.get(&found.task));
        match task {
            None => {
                let (service, expected_version) = (service.id, service.meta.version);
                plan.commands.push(Command::SetRebalance { service, on: false, expected_version });
            }
            Some(task) => {
                moving += 1;
                let next = new_task(state, service, task.slot_key(), ids, now, TaskState::Running, plan);
                plan.commands.push(create(service, next));
            }
        }
    }
}

/// Returns whether one of the service's tasks is being replaced.
fn is_moving(state: &State, service: &Service) -> bool {
    let mut slots = BTreeSet::new();
    state.tasks_of(service.id).filter(|task| task.is_live()).any(|task| !slots.insert(task.slot_key()))
}

/// Returns whether the service must first finish an update, a move or the start of a task.
fn is_busy(state: &State, service: &Service) -> bool {
    let is_updated = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
    let is_starting =
        |task: &model::Task| task.is_live() && task.node.is_some() && task.status.state < TaskState::Running;
    is_updated
        || service.unfinished_canary().is_some()
        || is_moving(state, service)
        || state.tasks_of(service.id).any(is_starting)
}
