//! The numbers in the REPLICAS column of `service ls`.

use std::collections::BTreeSet;

use crate::{Service, ServiceMode, Task, TaskState};

/// A summary of the tasks of one service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// Running replicas, without canaries.
    pub running: usize,
    /// Tasks that should be running now.
    pub desired: usize,
    /// Tasks that have succeeded in the latest run of a job, or replicas that have succeeded and are not restarted.
    pub completed: usize,
    /// Canaries that are serving.
    pub ready_canaries: usize,
}

impl TaskCounts {
    /// Counts the `tasks` of `service`. `is_running` applies [`Task::counts_as_running`].
    pub fn new(service: &Service, tasks: &[&Task], is_running: impl Fn(&Task) -> bool) -> Self {
        let (desired, completed) = desired_and_completed(service, tasks);
        let running = tasks.iter().filter(|task| !task.is_canary() && is_running(task)).count();
        let canaries = tasks.iter().filter(|task| task.is_canary() && task.is_live() && task.status.is_serving());
        Self { running, desired, completed, ready_canaries: canaries.count() }
    }
}

fn desired_and_completed(service: &Service, tasks: &[&Task]) -> (usize, usize) {
    if service.is_scheduled() {
        let run = service.runs.history.iter().rfind(|run| run.started_at.is_set()).map(|run| run.number);
        let tasks = || tasks.iter().filter(|task| task.run == run);
        let desired = tasks().filter(|task| task.is_live() && !task.status.state.is_terminal()).count();
        return (desired, tasks().filter(|task| task.status.state == TaskState::Complete).count());
    }

    let live = || tasks.iter().filter(|task| task.is_live());
    let current = || live().filter(|task| task.spec_version == service.spec_version);
    let done = current().filter(|task| task.status.state == TaskState::Complete).count();
    match service.spec.mode {
        ServiceMode::Replicated { replicas } => (replicas as usize, done),
        // During an update, a node has an outdated task, a current one, or both.
        ServiceMode::Global => (live().map(|task| task.slot_key()).collect::<BTreeSet<_>>().len(), done),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            ((total_completions as usize).saturating_sub(done).min(max_concurrent as usize), done)
        }
        ServiceMode::GlobalJob => (current().count() - done, done),
    }
}
