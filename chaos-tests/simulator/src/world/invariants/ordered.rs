//! An ordered service without volumes gets a new slot only once the previous one serves, and loses a slot only once
//! the higher ones have stopped.

use manager::state::{Command, State};
use model::{NodeState, Task, TaskState};

use super::{Invariant, Observation};
use crate::event::Author;
use crate::world::World;

#[derive(Debug)]
pub struct Ordered;

impl Invariant for Ordered {
    fn check(&mut self, _: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, entry, author: Author::Leader, .. } = observation else { return Ok(()) };
        for command in &entry.commands {
            match command {
                Command::CreateTask { task, .. } if starts_early(base_state, task) => {
                    return Err(format!("{} was created out of order", task.name));
                }
                Command::SetDesired { task, desired: TaskState::Remove, .. } => {
                    if let Some(task) = base_state.tasks.get(task).filter(|task| stops_early(base_state, task)) {
                        return Err(format!("{} was removed out of order", task.name));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn is_ordered(state: &State, task: &Task) -> bool {
    !task.is_canary()
        && state.services.get(&task.service).is_some_and(|it| it.spec.ordered && it.spec.mounts().count() == 0)
}

fn starts_early(state: &State, task: &Task) -> bool {
    let admits = |other: &Task| other.slot >= task.slot || other.slot + 1 == task.slot && other.status.is_serving();
    is_ordered(state, task) && task.slot > 1 && !state.tasks_of(task.service).any(admits)
}

fn stops_early(state: &State, task: &Task) -> bool {
    let runs = |it: &Task| {
        let node = it.node.and_then(|id| state.nodes.get(&id));
        it.status.state == TaskState::Running && node.is_some_and(|node| node.state != NodeState::Down)
    };
    is_ordered(state, task) && runs(task) && state.tasks_of(task.service).any(|it| it.slot > task.slot && runs(it))
}
