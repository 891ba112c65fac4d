//! Queries for whether a task runs, and whether it may be interrupted.

use model::{ContainerPhase, Service, ServiceMode, Task, TaskState, Timestamp};

use super::State;

/// Returns whether the task's container may be running, or may start without a further command.
pub fn may_run(task: &Task) -> bool {
    task.desired >= TaskState::Running && task.node.is_some() && !task.status.state.is_terminal()
}

impl State {
    /// Returns whether the task serves, and not only between two crashes.
    pub(crate) fn is_steady(&self, task: &Task, now: Timestamp) -> bool {
        task.is_available(task.node.and_then(|node| self.nodes.get(&node))) && !task.status.is_crash_looping(now)
    }
}

/// Returns how often the task's node has restarted its container.
pub fn restart_count(task: &Task) -> u32 {
    task.status.container.as_ref().map_or(0, |container| container.restart_count)
}

/// Returns whether the task's restart policy sets no limit on further attempts.
pub fn restarts_forever(task: &Task) -> bool {
    task.spec.container.restart.may_restart_forever(restart_count(task))
}

/// Returns whether the task is a migration that a deployment must not interrupt. One that is between two attempts may
/// be, and so may one that has failed and would be retried forever.
pub fn is_running_migration(state: &State, service: &Service, task: &Task) -> bool {
    let is_waiting = task.status.container.as_ref().is_some_and(|it| it.phase == ContainerPhase::Restarting);
    let is_hopeless = restart_count(task) > 0 && restarts_forever(task);
    let runs = task.is_live() && may_run(task) && task.status.state >= TaskState::Ready && !is_waiting && !is_hopeless;
    let is_stack_job = service.spec.stack.is_some() && matches!(service.spec.mode, ServiceMode::ReplicatedJob { .. });
    runs && (is_stack_job || state.has_completion_dependents(service))
}
