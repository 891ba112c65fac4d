//! Bugs in handling a node that shuts down. Only [`crate::shutdown`] and [`crate::standby`] detect them.

use manager::state::{Command, State};
use model::{Task, TaskState};

/// A bug that [`super::Mutant::Shutdown`] injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The scheduler assigns tasks to a stopping node.
    AssignsToStoppingNode,
    /// Tasks are evicted although their data stays behind.
    EvictsBoundTasks,
    /// Tasks are evicted although no other node meets their constraints.
    EvictsWithoutDestination,
    /// The leader does nothing while a node is stopping.
    NeverEvacuates,
    /// A node that disappeared while there was no leader counts as crashed.
    ForgetsOutage,
}

impl Bug {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        let Some(stopping) = state.nodes.values().find(|node| node.is_stopping()) else { return };
        let tasks = state.tasks_on(stopping.id).map(|task| &**task);

        match self {
            Self::AssignsToStoppingNode => super::redirect_assignments(state, commands, |_, node| node.is_stopping()),
            Self::EvictsBoundTasks => {
                let bound = tasks.filter(|task| !task.spec.container.mounts.is_empty());
                super::stop_first(bound, TaskState::Shutdown, commands);
            }
            Self::EvictsWithoutDestination => {
                let is_constrained = |task: &&Task| {
                    state.services.get(&task.service).is_some_and(|it| !it.spec.placement.constraints.is_empty())
                };
                super::stop_first(tasks.filter(is_constrained), TaskState::Shutdown, commands);
            }
            Self::NeverEvacuates => commands.clear(),
            Self::ForgetsOutage => {}
        }
    }
}
