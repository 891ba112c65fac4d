//! Projects the states of tasks and updates into Swarm's terms, so that Docker's clients draw true conclusions.
//!
//! Docker's CLI and the Terraform provider wait in the same way. They stop if the update is completed or paused.
//! Otherwise they take the least advanced task of each slot, and are done when as many run as there are replicas.

#[cfg(test)]
mod tests;

use std::time::Duration;

use model::{CANARY_SLOT_BASE, Service, ServiceMode, Task, TaskState, Timestamp, UpdateState, UpdateStatus};

/// Swarm's default restart delay, during which its clients see that a task has crashed.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// The state that a task would have in Swarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskProjection {
    /// Not set for a task of a global service.
    pub slot: Option<u32>,
    pub state: TaskState,
    pub desired: TaskState,
    /// Why the task has failed or does not run yet. Clients show no other text.
    pub error: Option<String>,
}

impl TaskProjection {
    /// Projects a task of `service`.
    pub fn new(task: &Task, service: &Service, now: Timestamp) -> Self {
        // Swarm reports a task as running only once it is healthy, and never restarts a container in place.
        let is_settled = task.status.is_serving() && !has_just_restarted(task, now) && !is_on_trial(task, service);
        let state = match task.status.state {
            TaskState::Running if task.is_live() && !is_settled => TaskState::Starting,
            state => state,
        };

        let error = task_error(task).or_else(|| wait_reason(task, service));
        Self { slot: slot(task, service), state, desired: desired_in_update(task, service), error }
    }
}

/// Returns whether the task is a canary that has been neither promoted nor rejected.
fn is_on_trial(task: &Task, service: &Service) -> bool {
    task.is_canary() && service.is_in_canary()
}

fn has_just_restarted(task: &Task, now: Timestamp) -> bool {
    let restarted = task.status.container.as_ref().filter(|container| container.restart_count > 0);
    // The node's clock may be ahead, and a report may be repeated, so the earlier time counts.
    restarted.is_some_and(|container| now.since(container.started_at.min(task.status.at)) < RESTART_DELAY)
        || task.status.is_crash_looping(now)
}

fn slot(task: &Task, service: &Service) -> Option<u32> {
    match service.spec.mode {
        _ if task.pinned_node.is_some() => None,
        // Swarm numbers the slots of a job from 0.
        ServiceMode::ReplicatedJob { .. } => Some(task.slot.saturating_sub(1)),
        // A canary appears as the start-first replacement of a replica.
        ServiceMode::Replicated { replicas } if task.is_canary() => {
            service.slots.numbers(replicas.clamp(1, task.slot - CANARY_SLOT_BASE)).last()
        }
        _ => Some(task.slot),
    }
}

/// Returns the desired state of a task of `service`, with Swarm's values for jobs and for tasks that have ended.
pub fn desired_state(task: &Task, service: &Service) -> TaskState {
    match task.desired {
        TaskState::Running if service.spec.mode.is_job() => TaskState::Complete,
        TaskState::Running if task.status.state.is_terminal() => TaskState::Shutdown,
        desired => desired,
    }
}

fn desired_in_update(task: &Task, service: &Service) -> TaskState {
    let is_updating = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
    match desired_state(task, service) {
        // A promoted canary runs only until the replicas are replaced, and must not count as one of them.
        desired if task.is_canary() && !is_on_trial(task, service) => desired.max(TaskState::Shutdown),
        // The old task runs while this one waits. A client that saw only the old one would take the slot for updated.
        TaskState::Ready if is_updating && !task.status.state.is_terminal() => TaskState::Running,
        desired => desired,
    }
}

/// Returns the task's error, or describes the exit with which it has failed or was last restarted.
pub fn task_error(task: &Task) -> Option<String> {
    if let Some(error) = &task.status.error {
        return Some(error.to_string());
    }

    let container = task.status.container.as_ref()?;
    let code = container.exit_code?;
    let exit = if code == 0 { "task: exit (0)".to_owned() } else { format!("task: non-zero exit ({code})") };
    match task.status.state {
        TaskState::Failed if code != 0 => Some(exit),
        TaskState::Running if container.restart_count > 0 && task.is_live() => {
            Some(format!("{exit}, restarts: {}", container.restart_count))
        }
        _ => None,
    }
}

/// Returns what the task waits for on its node, such as a volume or a lease, or the phase of a canary that is ready.
fn wait_reason(task: &Task, service: &Service) -> Option<String> {
    let message = &task.status.message;
    if !task.is_live() || task.status.state.is_terminal() {
        None
    } else if task.status.is_serving() {
        service.update.as_ref().filter(|_| is_on_trial(task, service)).map(|update| update.message.to_string())
    } else {
        (message.starts_with("waiting for") || message.starts_with("on hold")).then(|| message.clone())
    }
}

/// Returns the update status from which a client decides whether to wait for the service's tasks.
pub(super) fn update_status(service: &Service) -> Option<UpdateStatus> {
    let changed_at = service.meta.updated_at;
    let status =
        |state, message: String| UpdateStatus { message: message.into(), ..UpdateStatus::started(state, changed_at) };

    if let Some(reason) = service.describe_quarantine() {
        return Some(status(UpdateState::Paused, reason));
    }

    match &service.spec.schedule {
        Some(_) if service.has_new_target() => {
            Some(status(UpdateState::Updating, "the job waits for the services that it depends on".into()))
        }
        // A client would otherwise wait for the next run.
        Some(schedule) => {
            let completed = status(UpdateState::Completed, format!("the job has the schedule {schedule}"));
            Some(UpdateStatus { completed_at: changed_at, ..completed })
        }
        None => service.update.clone().filter(|update| !is_outdated_failure(update, service)),
    }
}

/// Returns whether `update` is an automatic rollback after which the service was changed without new tasks, as by
/// scaling. A client would take it for the failure of that change.
fn is_outdated_failure(update: &UpdateStatus, service: &Service) -> bool {
    let keeps_tasks = service.former_spec().is_some_and(|former| !former.needs_recreate(&service.spec));
    update.state == UpdateState::RollbackCompleted && update.reason.is_some() && keeps_tasks
}
