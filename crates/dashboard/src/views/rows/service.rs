//! The health of a service, and its row in lists. Pure.

use docker_types::convert::human::display_name;
use model::{CanaryPhase, RunState, Service, ServiceMode, Task, UpdateState};
use serde::Serialize;

use super::task::task_health;
use super::{Health, millis};
use crate::cluster::Snapshot;

/// A service in a list.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ServiceSummary {
    pub id: String,
    pub name: String,
    pub stack: Option<String>,
    #[cfg_attr(test, ts(type = "'replicated' | 'global' | 'replicated-job' | 'global-job'"))]
    pub mode: &'static str,
    pub image: String,
    pub running: usize,
    pub desired: usize,
    pub health: Health,
    /// A word or two for a badge, such as `running`, `updating` or `awaiting promotion`.
    pub status: &'static str,
    pub updated_at: Option<i64>,
}

/// What the live tasks of a service add up to.
struct Replicas {
    running: usize,
    desired: usize,
    /// `None` if there are no tasks.
    worst: Option<Health>,
}

impl ServiceSummary {
    /// Describes `service`. The counts are those of `orca service ls`.
    pub fn new(snapshot: &Snapshot, service: &Service) -> Self {
        let spec = &service.spec;
        let replicas = Replicas::count(snapshot, service);
        let (health, status) = match service.is_scheduled() {
            _ if service.removing => (Health::Stopped, "removing"),
            true => schedule_health(service, &replicas),
            false => service_health(service, &replicas),
        };

        Self {
            id: service.id.to_string(),
            name: spec.name.clone(),
            stack: spec.owning_stack().map(str::to_owned),
            mode: spec.mode.as_str(),
            image: display_name(&spec.container.image).to_owned(),
            running: replicas.running,
            desired: replicas.desired,
            health,
            status,
            updated_at: millis(service.meta.updated_at),
        }
    }
}

impl Replicas {
    fn count(snapshot: &Snapshot, service: &Service) -> Self {
        // The results of a scheduled job are in its runs.
        let is_current = |task: &&Task| task.is_live() && (task.run.is_none() || !task.status.state.is_terminal());
        let tasks: Vec<&Task> = snapshot.tasks_of(service.id).filter(is_current).collect();
        let is_running = |task: &Task| task.counts_as_running(snapshot.node_of(task), snapshot.now);
        let model::TaskCounts { running, desired, .. } = model::TaskCounts::new(service, &tasks, is_running);
        let worst = tasks.iter().map(|task| task_health(snapshot, task).0).max();
        Self { running, worst, desired }
    }
}

/// Returns whether a user must promote or roll back the service's canary.
pub fn awaits_promotion(service: &Service) -> bool {
    service.unfinished_canary().is_some_and(|it| matches!(it.phase, CanaryPhase::Waiting | CanaryPhase::Inconclusive))
}

/// Returns whether the last finished run of a scheduled job failed, timed out or could not start.
pub fn has_failed_run(job: &Service) -> bool {
    let state = job.runs.last_finished().filter(|_| job.is_scheduled()).map(|run| run.status.state);
    matches!(state, Some(RunState::Failed | RunState::TimedOut | RunState::Missed))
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

fn service_health(service: &Service, replicas: &Replicas) -> (Health, &'static str) {
    let is_down = replicas.running == 0;
    let impaired = if is_down { Health::Failing } else { Health::Degraded };
    match (replicas.worst, service.update.as_ref().map(|update| update.state)) {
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
        (Some(Health::Healthy), _) => (Health::Healthy, "running"),
        (Some(Health::Complete), _) => (Health::Complete, "complete"),
        (Some(Health::Stopped), _) => (Health::Stopped, "stopped"),
    }
}

#[cfg(test)]
mod tests {
    use model::{ContainerPhase, TaskState};

    use super::*;
    use crate::cluster::test_fixture::{cluster, node_id, pending_task, running_task, service};

    /// Summarizes a service of two tasks after changing the first `count` of them.
    fn summary(count: u32, change: impl Fn(&mut Task)) -> (Health, &'static str) {
        let mut snapshot = cluster();
        for mut task in (1..=count).map(|slot| running_task(1, slot)) {
            change(&mut task);
            snapshot.state.put_task(task, None);
        }
        let summary = ServiceSummary::new(&snapshot, &service(1));
        (summary.health, summary.status)
    }

    #[test]
    fn service_fails_only_when_no_task_is_left() {
        let crash = |task: &mut Task| task.status.container.as_mut().unwrap().phase = ContainerPhase::Restarting;
        assert_eq!(summary(0, crash), (Health::Healthy, "running"));
        assert_eq!(summary(1, crash), (Health::Degraded, "degraded"));
        assert_eq!(summary(2, crash), (Health::Failing, "failing"));
    }

    #[test]
    fn starting_stopped_and_finished_tasks_are_not_failures() {
        assert_eq!(summary(2, |task| *task = pending_task(1, task.slot)), (Health::Starting, "starting"));
        assert_eq!(summary(2, |task| task.intent.stopped = true), (Health::Stopped, "stopped"));
        assert_eq!(summary(2, |task| task.status.state = TaskState::Complete), (Health::Complete, "complete"));
    }

    #[test]
    fn global_service_wants_one_task_per_node_during_an_update() {
        let mut snapshot = cluster();
        let mut global = service(1);
        (global.spec.mode, global.spec_version) = (ServiceMode::Global, 2);
        for (number, node, spec_version) in [(1, 1, 1), (2, 2, 1), (3, 2, 2)] {
            let task = Task { pinned_node: Some(node_id(node)), spec_version, ..running_task(1, number) };
            snapshot.state.put_task(task, None);
        }
        assert_eq!(ServiceSummary::new(&snapshot, &global).desired, 2);
    }

    #[test]
    fn task_that_is_slow_to_start_needs_attention() {
        let stuck = |task: &mut Task| *task = Task { meta: model::Meta::default(), ..pending_task(1, 1) };
        assert_eq!(summary(1, stuck), (Health::Degraded, "pending"));
    }
}
