//! Bugs in the recovery from failures, one for each invariant that [`crate::recovery`] exists for.

use agent::task::DesiredState;
use manager::state::{Command, State};
use model::{Assignments, Availability, Health, Task, TaskState, UpdateState};

/// Returns whether the task has last reported this `health`.
pub fn has_health(task: &Task, health: Health) -> bool {
    task.status.container.as_ref().is_some_and(|container| container.health == health)
}

/// A bug that [`super::Mutant::Recovery`] injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// While an update is paused, no task of the service is created.
    PausesHealing,
    /// A node starts a task without waiting for the previous writer of its volume.
    OverlapsWriters,
    /// A drain stops all tasks of its node simultaneously.
    DrainsAtOnce,
    /// An update that has failed is reported as completed.
    CompletesFailedUpdate,
    /// An unready task stays a backend.
    RoutesToUnready,
    /// A failed readiness probe counts as a failed liveness probe.
    RestartsUnready,
    /// The leader replaces unready tasks.
    ReplacesUnready,
    /// A job's completed tasks count only for the spec that they ran with. Only [`crate::job_digest`] detects this.
    RepeatsJobs,
}

impl Bug {
    pub(super) fn break_plan(self, state: &State, commands: &mut Vec<Command>) {
        match self {
            Self::PausesHealing => {
                let is_paused = |id| state.services.get(&id).is_some_and(|service| service.is_paused());
                if commands.iter().any(|it| matches!(it, Command::CreateTask { task, .. } if is_paused(task.service))) {
                    commands.clear();
                }
            }
            Self::OverlapsWriters | Self::RoutesToUnready | Self::RestartsUnready => {}
            Self::RepeatsJobs => {
                let is_outdated = |task: &&Task| {
                    let job = state.services.get(&task.service);
                    task.status.state == TaskState::Complete
                        && job.is_some_and(|it| it.spec.container.env != task.spec.container.env)
                };
                super::stop_first(state.tasks.in_order().filter(is_outdated), TaskState::Shutdown, commands);
            }
            Self::ReplacesUnready => {
                let unready = state.tasks.in_order().filter(|task| has_health(task, Health::Unready));
                super::stop_first(unready, TaskState::Shutdown, commands);
            }
            Self::DrainsAtOnce => {
                let drained = state.nodes.values().filter(|node| node.spec.availability == Availability::Drain);
                let tasks = drained.flat_map(|node| state.tasks_on(node.id)).map(AsRef::as_ref);
                super::stop_first(tasks, TaskState::Shutdown, commands);
            }
            Self::CompletesFailedUpdate => {
                for command in commands {
                    if let Command::SetUpdate { status, .. } = command
                        && status.state == UpdateState::Paused
                    {
                        status.state = UpdateState::Completed;
                    }
                }
            }
        }
    }

    pub(super) fn break_backends(self, state: &State, assigned: &mut Assignments) {
        if self != Self::RoutesToUnready {
            return;
        }
        for backend in assigned.endpoints.values_mut().flat_map(|endpoint| &mut endpoint.backends) {
            backend.is_serving |= state.tasks.get(&backend.task).is_some_and(|task| has_health(task, Health::Unready));
        }
    }

    pub(super) fn break_goal(self, goal: DesiredState) -> DesiredState {
        match (self, goal) {
            (Self::OverlapsWriters, DesiredState::AwaitVolumes { .. }) => DesiredState::Run,
            _ => goal,
        }
    }
}
