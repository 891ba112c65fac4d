//! The health of tasks and services. Pure.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use client::convergence::{NodeFacts, has_converged};
use model::{
    CanaryPhase, ContainerPhase, DependencyCondition, NodeState, RunState, Service, ServiceMode, Task, TaskState,
    UpdateState,
};
use serde::{Deserialize, Serialize};

use crate::snapshot::Snapshot;

/// How long a task may stay in one step of its start before it needs attention.
const SLOW_START: Duration = Duration::from_secs(120);

/// How a node says that a route's port has no listener.
pub(crate) const NOT_LISTENING: &str = "waiting for the container to listen on";

/// How an object is doing, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Not running, on purpose.
    Stopped,
    Complete,
    Healthy,
    /// Changing, with no sign of trouble.
    Starting,
    /// Closed to users, on purpose.
    Maintenance,
    Degraded,
    Failing,
}

impl Health {
    /// Returns whether an operator should look at the object.
    pub fn needs_attention(self) -> bool {
        self >= Self::Degraded
    }

    /// Returns whether the object is neither in trouble nor closed to its users.
    pub fn is_ok(self) -> bool {
        self < Self::Maintenance
    }
}

/// Returns the health of a task, and the word that describes its state best.
pub fn task_health(snapshot: &Snapshot, task: &Task) -> (Health, Cow<'static, str>) {
    let status = &task.status;
    let (phase, check) = status.container.as_ref().map(|container| (container.phase, container.health)).unzip();
    let is_restarting = status.containers().any(|container| container.phase == ContainerPhase::Restarting);
    let is_slow = snapshot.now.since(task.meta.updated_at) > SLOW_START;
    let as_reported = |health| (health, Cow::Owned(status.state.to_string()));
    let (health, word) = match status.state {
        TaskState::Complete if must_keep_running(snapshot, task) => (Health::Failing, "exited"),
        TaskState::Complete => return as_reported(Health::Complete),
        TaskState::Shutdown | TaskState::Remove => return as_reported(Health::Stopped),
        _ if task.intent.stopped => (Health::Stopped, "stopped"),
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => return as_reported(Health::Failing),
        _ if snapshot.node_of(task).is_some_and(|node| node.state == NodeState::Down) => (Health::Failing, "node down"),
        _ if !task.is_live() => (Health::Stopped, "stopping"),
        _ if task.node.is_none() && snapshot.waiting(task.id).is_some() => (Health::Degraded, "pending"),
        _ if phase == Some(ContainerPhase::Paused) => (Health::Stopped, "paused"),
        TaskState::Running if phase == Some(ContainerPhase::Exited) => (Health::Stopped, "exited"),
        _ if is_restarting || status.is_crash_looping(snapshot.now) => (Health::Failing, "restarting"),
        _ if check == Some(model::Health::Unhealthy) => (Health::Failing, "unhealthy"),
        _ if check == Some(model::Health::Unready) => (Health::Failing, "unready"),
        _ if status.is_serving() => (Health::Healthy, "running"),
        _ if status.error.is_some() || task.failed_attempts > 0 => (Health::Failing, "retrying"),
        TaskState::Running if is_past_deadline(snapshot, task) => (Health::Failing, "not ready"),
        // A health check says how long its start may take, but a route that waits for its port does not.
        TaskState::Running if is_slow && status.message.contains(NOT_LISTENING) => (Health::Degraded, "not listening"),
        TaskState::Running if status.listens_elsewhere() => (Health::Degraded, "not listening"),
        TaskState::Running => (Health::Starting, "starting"),
        _ if is_slow => return as_reported(Health::Degraded),
        _ => return as_reported(Health::Starting),
    };
    (health, word.into())
}

/// Returns whether users depend on the task: its service has a route or a port, and is neither a job nor a migration.
fn must_keep_running(snapshot: &Snapshot, task: &Task) -> bool {
    let is_wanted = task.is_live() && !task.intent.stopped && task.run.is_none();
    let Some(service) = snapshot.service(task.service).filter(|_| is_wanted) else { return false };
    let spec = &service.spec;

    let awaits_completion = |other: &Service| {
        let condition = other.spec.depends_on.get(spec.key()).map(|it| it.condition);
        other.spec.owning_stack() == spec.owning_stack()
            && condition == Some(DependencyCondition::ServiceCompletedSuccessfully)
    };
    let takes_traffic = service.is_routed() || !spec.ports.is_empty();
    takes_traffic && !spec.mode.is_job() && !snapshot.services().any(awaits_completion)
}

/// Returns the images of the running replicas or, if there are none, the image that the service is meant to run.
pub fn running_images<'a>(snapshot: &'a Snapshot, service: &'a Service) -> BTreeSet<&'a str> {
    let is_running = |task: &&Task| !task.is_canary() && task.counts_as_running(snapshot.node_of(task), snapshot.now);
    let running = snapshot.tasks_of(service.id).filter(is_running);

    let images = BTreeSet::from_iter(running.map(|task| task.spec.container.image.as_str()));
    if images.is_empty() { [service.spec.container.image.as_str()].into() } else { images }
}

/// Returns whether a new service's task has reached the progress deadline, for which no update records a failure.
fn is_past_deadline(snapshot: &Snapshot, task: &Task) -> bool {
    let service = snapshot.service(task.service).filter(|service| service.is_new);
    service.is_some_and(|it| snapshot.now.since(task.meta.updated_at) > it.active_config().progress_deadline)
}

/// Returns the live tasks of a service, the least healthy first.
pub fn worst_first<'a>(snapshot: &'a Snapshot, service: &Service) -> Vec<&'a Task> {
    let mut tasks: Vec<&Task> = snapshot.tasks_of(service.id).filter(|task| task.is_live()).collect();
    tasks.sort_by_cached_key(|task| (Reverse(task.run), Reverse(task_health(snapshot, task).0)));
    tasks
}

/// How a service is doing.
#[derive(Debug, Clone, Copy)]
pub struct ServiceHealth {
    pub running: usize,
    /// The number of tasks that should be running, which excludes the completed ones.
    pub desired: usize,
    /// The number of tasks of a job or migration that have succeeded.
    pub completed: usize,
    pub health: Health,
    /// A word or two, such as `running`, `updating` or `awaiting promotion`.
    pub status: &'static str,
}

impl ServiceHealth {
    /// Judges `service`.
    pub fn new(snapshot: &Snapshot, service: &Service) -> Self {
        let replicas = Replicas::count(snapshot, service);
        let (health, status) = match service.is_scheduled() {
            _ if service.removing => (Health::Stopped, "removing"),
            _ if is_left_by_failed_release(snapshot, service) => (Health::Stopped, "rolled back"),
            _ if is_job_of_failed_release(service) => (Health::Degraded, "paused"),
            true => schedule_health(service, &replicas),
            false => service_health(snapshot, service, &replicas),
        };

        let Replicas { running, desired, completed, .. } = replicas;
        let judged = Self { running, desired, completed, health, status };
        if is_in_maintenance(service) && health.is_ok() {
            return Self { health: Health::Maintenance, status: "maintenance", ..judged };
        }
        judged
    }

    /// Adds up the services of a stack, which has the status of the least healthy one. Returns `None` without any.
    pub fn of_stack(snapshot: &Snapshot, services: &[&Service]) -> Option<Self> {
        let parts = Vec::from_iter(services.iter().map(|service| Self::new(snapshot, service)));
        // A healthy stack is "running" even if it also has a job that is only "scheduled".
        let worst = parts.iter().max_by_key(|part| (part.health, part.running > 0))?;

        Some(Self {
            running: parts.iter().map(|part| part.running).sum(),
            desired: parts.iter().map(|part| part.desired).sum(),
            completed: parts.iter().map(|part| part.completed).sum(),
            ..*worst
        })
    }
}

/// What the live tasks of a service add up to.
struct Replicas {
    running: usize,
    desired: usize,
    completed: usize,
    /// `None` if there are no tasks.
    worst: Option<Health>,
}

impl Replicas {
    fn count(snapshot: &Snapshot, service: &Service) -> Self {
        // The results of a scheduled job are in its runs.
        let is_current = |task: &&Task| task.is_live() && (task.run.is_none() || !task.status.state.is_terminal());
        let tasks: Vec<&Task> = snapshot.tasks_of(service.id).filter(is_current).collect();
        let is_running = |task: &Task| task.counts_as_running(snapshot.node_of(task), snapshot.now);
        let model::TaskCounts { running, desired, .. } = model::TaskCounts::new(service, &tasks, is_running);

        let healths = Vec::from_iter(tasks.iter().map(|task| task_health(snapshot, task).0));
        let completed = healths.iter().filter(|health| **health == Health::Complete).count();
        // The count of a job already excludes its completed tasks, but that of a migration does not.
        let desired = if service.spec.mode.is_job() { desired } else { desired.saturating_sub(completed) };
        Self { running, desired, completed, worst: healths.into_iter().max() }
    }
}

/// Returns whether the service's routes answer with the maintenance page.
pub fn is_in_maintenance(service: &Service) -> bool {
    service.maintenance.is_some() && service.is_routed() && !service.removing
}

/// Returns whether a user must promote or roll back the service's canary.
pub fn awaits_promotion(service: &Service) -> bool {
    service.unfinished_canary().is_some_and(|it| matches!(it.phase, CanaryPhase::Waiting | CanaryPhase::Inconclusive))
}

/// Returns whether the last run of a scheduled job failed, timed out, could not start or was skipped.
pub fn has_failed_run(job: &Service) -> bool {
    let state = job.runs.last_finished().filter(|_| job.is_scheduled()).map(|run| run.status.state);
    matches!(state, Some(RunState::Failed | RunState::TimedOut | RunState::Missed))
        || job.is_scheduled() && job.runs.is_blocked()
}

/// Returns whether a release added the service, failed and was rolled back. The service stays only for its logs.
pub fn is_left_by_failed_release(snapshot: &Snapshot, service: &Service) -> bool {
    let is_stopped = || service.spec.mode.slots() == Some(0) || !snapshot.tasks_of(service.id).any(Task::is_live);
    service.retiring && service.is_paused() && is_stopped()
}

/// Returns whether the service is a job of a failed release, which the next deployment runs again.
pub fn is_job_of_failed_release(service: &Service) -> bool {
    let spec = &service.spec;
    spec.mode.is_job() && spec.stack.is_some() && !service.is_scheduled() && service.is_paused()
}

fn schedule_health(job: &Service, replicas: &Replicas) -> (Health, &'static str) {
    match replicas.worst {
        Some(Health::Failing) => (Health::Failing, "failing"),
        Some(Health::Degraded) => (Health::Degraded, "pending"),
        None if !job.has_active_schedule() => (Health::Stopped, "stopped"),
        _ if has_failed_run(job) => (Health::Degraded, "last run failed"),
        Some(_) => (Health::Healthy, "running"),
        None => (Health::Healthy, "scheduled"),
    }
}

fn service_health(snapshot: &Snapshot, service: &Service, replicas: &Replicas) -> (Health, &'static str) {
    let is_down = replicas.running == 0;
    let impaired = if is_down { Health::Failing } else { Health::Degraded };
    match (replicas.worst, service.update.as_ref().map(|update| update.state)) {
        (None, _) if service.is_idle() => (Health::Healthy, "idle"),
        (None, _) if service.spec.mode.slots() == Some(0) => (Health::Stopped, "stopped"),
        (_, Some(UpdateState::Paused)) if !awaits_promotion(service) => (impaired, "update paused"),
        (_, Some(UpdateState::RollbackPaused)) => (impaired, "rollback paused"),
        (Some(Health::Failing), _) => (impaired, if is_down { "failing" } else { "degraded" }),
        (Some(Health::Degraded), _) => (impaired, "pending"),
        _ if awaits_promotion(service) => (Health::Starting, "awaiting promotion"),
        (_, Some(UpdateState::Updating)) => (Health::Starting, "updating"),
        (_, Some(UpdateState::RollbackStarted)) => (Health::Starting, "rolling back"),
        (None, _) if service.spec.mode == ServiceMode::Global => (Health::Stopped, "no eligible node"),
        (None | Some(Health::Starting), _) => (Health::Starting, "starting"),
        (Some(Health::Healthy), _) if service.spec.mode.is_job() => (Health::Healthy, "running"),
        (Some(Health::Healthy | Health::Complete), _) if is_converging(snapshot, service) => {
            (Health::Starting, "starting")
        }
        (Some(Health::Healthy), _) => (Health::Healthy, "running"),
        (Some(Health::Complete), _) => (Health::Complete, "complete"),
        (Some(Health::Stopped | Health::Maintenance), _) => (Health::Stopped, "stopped"),
    }
}

/// Returns whether the CLI would still wait for a swarm service, apart from tasks that were stopped on purpose.
fn is_converging(snapshot: &Snapshot, service: &Service) -> bool {
    let nodes = NodeFacts::new(service, snapshot.nodes());
    let is_settled = |task: &Task| task_health(snapshot, task).0 <= Health::Healthy;
    service.spec.is_swarm() && !has_converged(service, snapshot.tasks_of(service.id), &nodes, is_settled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{started_container, task};

    #[test]
    fn task_that_listens_on_another_port_needs_attention_without_delay() {
        let health = |message: &str| {
            let mut task = task(1, 1, None);
            task.status.state = TaskState::Running;
            task.status.container =
                Some(model::ContainerStatus { health: model::Health::Starting, ..started_container() });
            task.status.message = format!("{NOT_LISTENING} 0.0.0.0:80{message}");
            task_health(&Snapshot::default(), &task).0
        };

        assert_eq!(health(""), Health::Starting);
        assert_eq!(health("; it listens on 0.0.0.0:8000"), Health::Degraded);
    }
}
