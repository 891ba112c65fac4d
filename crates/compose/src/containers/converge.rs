//! Decides whether the containers of a service have reached a state, given a snapshot of the project. The messages are
//! Compose's. Pure.

use client::convergence::{NodeFacts, has_converged};
use client::projects::ProjectState;
use model::{ContainerPhase, Health, HealthTest, Service, Task, TaskState};

/// The number of restarts after which a container that keeps crashing counts as unhealthy. Compose checks twice a
/// second, so it notices a restarting container once the restart delay is about that long.
const RESTARTS_UNTIL_UNHEALTHY: u32 = 3;

/// The container state to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// Every container is created, and the containers that the service no longer needs are removed.
    Created,
    /// Every container is running, and healthy if it has a health check (`--wait`).
    Serving,
    /// Every container is healthy.
    Healthy,
    /// Every container has exited with code 0.
    Completed,
}

/// The result of evaluating a wait condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitStatus {
    /// The condition is not met yet.
    Pending,
    /// The condition is met.
    Reached,
    /// The condition cannot be met, for the given reason.
    Failed(Failure),
}

/// The reason why a wait condition cannot be met.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A problem of the service as a whole. The text starts with the service's key.
    #[error("service {0}")]
    Service(String),
    /// A problem of one container.
    #[error("{0}")]
    Container(String),
    /// A `depends_on` entry cannot be satisfied.
    #[error("{0}")]
    Dependency(String),
}

impl FromIterator<Self> for WaitStatus {
    /// Returns the first failure, or else `Pending` if any status is pending.
    fn from_iter<I: IntoIterator<Item = Self>>(statuses: I) -> Self {
        statuses.into_iter().fold(Self::Reached, |combined, status| match (combined, status) {
            (failed @ Self::Failed(_), _) | (_, failed @ Self::Failed(_)) => failed,
            (Self::Reached, Self::Reached) => Self::Reached,
            _ => Self::Pending,
        })
    }
}

/// Evaluates a wait condition for the service with this key.
pub fn evaluate(view: &ProjectState, key: &str, condition: WaitCondition) -> WaitStatus {
    let Some(service) = view.service(key).filter(|service| !service.removing) else {
        return WaitStatus::Failed(Failure::Service(format!("{key} no longer exists")));
    };
    if service.is_scheduled() {
        return WaitStatus::Reached;
    }

    let mut statuses = Vec::new();
    let is_converged = has_converged(service, view.replicas(service), &NodeFacts::default(), |task| {
        let status = evaluate_task(service, task, condition);
        let is_reached = status == WaitStatus::Reached;
        statuses.push(status);
        is_reached
    });

    // A replica that autoscaling has removed may take long to finish its requests.
    let is_leaving = |task: &&Task| task.desired == TaskState::Remove || task.is_live() && !service.has_slot(task.slot);
    let has_surplus = service.spec.autoscale.is_none() && view.tasks_of(service).iter().any(is_leaving);
    statuses.into_iter().chain((!is_converged || has_surplus).then_some(WaitStatus::Pending)).collect()
}

/// Returns why a task's container could not be created or started, or `None` if there was no such error.
pub fn start_error(task: &Task) -> Option<String> {
    let reason = match task.status.state {
        TaskState::Rejected => task.status.error.as_deref().unwrap_or("rejected by the node"),
        TaskState::Failed => task.status.error.as_deref()?,
        TaskState::Orphaned => "its node is down or was removed",
        _ => return None,
    };
    Some(format!("{}: {reason}", task.name))
}

fn evaluate_task(service: &Service, task: &Task, condition: WaitCondition) -> WaitStatus {
    let name = &task.name;
    let state = task.status.state;
    if let Some(reason) = start_error(task) {
        return WaitStatus::Failed(Failure::Container(reason));
    }
    if condition == WaitCondition::Created {
        return if state >= TaskState::Ready { WaitStatus::Reached } else { WaitStatus::Pending };
    }

    let Some(container) = task.status.container.as_ref().filter(|_| state >= TaskState::Running) else {
        return WaitStatus::Pending;
    };
    let code = container.exit_code.unwrap_or(0);
    let has_exited = state.is_terminal() || task.intent.stopped && container.phase == ContainerPhase::Exited;
    let test = task.spec.container.healthcheck.as_ref().and_then(|check| check.test.as_ref());
    let needs_health = condition == WaitCondition::Healthy
        || !task.spec.container.probes.is_empty()
        || test.is_some_and(|test| *test != HealthTest::Disabled);
    let unhealthy = || WaitStatus::Failed(Failure::Container(format!("container {name} is unhealthy")));

    match (condition, container.phase, container.health) {
        (WaitCondition::Completed, ..) if !has_exited => WaitStatus::Pending,
        (WaitCondition::Completed, ..) if code == 0 => WaitStatus::Reached,
        (WaitCondition::Completed, ..) => WaitStatus::Failed(Failure::Service(format!(
            "{:?} didn't complete successfully: exit {code}",
            service.spec.key()
        ))),
        _ if has_exited => WaitStatus::Failed(Failure::Container(format!("container {name} exited ({code})"))),
        (_, _, Health::Unhealthy) => unhealthy(),
        (_, ContainerPhase::Restarting, _) if needs_health && container.restart_count >= RESTARTS_UNTIL_UNHEALTHY => {
            unhealthy()
        }
        (WaitCondition::Healthy, ContainerPhase::Running, Health::None) => {
            WaitStatus::Failed(Failure::Container(format!("container {name} has no healthcheck configured")))
        }
        (_, ContainerPhase::Running, Health::None | Health::Healthy) => WaitStatus::Reached,
        _ => WaitStatus::Pending,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{
        ContainerId, ContainerStatus, Meta, RunRequest, ServiceId, ServiceSpec, TaskId, TaskSpec, TaskStatus, Timestamp,
    };

    fn service() -> Service {
        let spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let service = Service::new(ServiceId::from_random(1), Meta::default(), spec, false);
        Service { spec_version: 2, ..service }
    }

    fn task(state: TaskState, health: Health, code: Option<i32>) -> Task {
        let container = ContainerStatus {
            id: ContainerId::from_random([1; 32]),
            phase: if state == TaskState::Running { ContainerPhase::Running } else { ContainerPhase::Exited },
            pid: None,
            exit_code: code,
            oom_killed: false,
            health,
            restart_count: 0,
            restarts_done: 0,
            started_at: Timestamp(1),
            finished_at: Timestamp::NEVER,
            attachments: Vec::new(),
        };

        Task {
            id: TaskId::from_random(1),
            meta: Meta::default(),
            service: ServiceId::from_random(1),
            slot: 1,
            name: "web-1".into(),
            spec: TaskSpec::default().into(),
            spec_version: 2,
            node: None,
            desired: TaskState::Running,
            intent: RunRequest::default(),
            predecessor: None,
            volumes_since: None,
            is_replica: false,
            failed_attempts: 0,
            pinned_node: None,
            fencing_token: None,
            home: None,
            storage_check_since: None,
            run: None,
            volumes: Default::default(),
            status: TaskStatus { state, container: Some(container), ..TaskStatus::default() },
        }
    }

    fn view(task: Task) -> ProjectState {
        ProjectState { services: vec![service()], tasks: vec![task], ..ProjectState::default() }
    }

    #[test]
    fn conditions_are_evaluated_as_in_compose() {
        use TaskState::{Complete, Failed, Preparing, Ready, Rejected, Running};
        use WaitCondition::{Completed, Created, Healthy, Serving};
        for (state, health, code, condition, expected) in [
            (Preparing, Health::None, None, Created, "pending"),
            (Ready, Health::None, None, Created, "reached"),
            (Rejected, Health::None, None, Created, "web-1: rejected by the node"),
            (Running, Health::None, None, Serving, "reached"),
            (Running, Health::Starting, None, Serving, "pending"),
            (Running, Health::Healthy, None, Healthy, "reached"),
            (Running, Health::Unhealthy, None, Serving, "container web-1 is unhealthy"),
            (Running, Health::None, None, Healthy, "container web-1 has no healthcheck configured"),
            (Complete, Health::None, Some(0), Serving, "container web-1 exited (0)"),
            (Running, Health::None, None, Completed, "pending"),
            (Complete, Health::None, Some(0), Completed, "reached"),
            (Failed, Health::None, Some(3), Completed, "service \"web\" didn't complete successfully: exit 3"),
        ] {
            let found = match evaluate(&view(task(state, health, code)), "web", condition) {
                WaitStatus::Failed(reason) => reason.to_string(),
                other => format!("{other:?}").to_lowercase(),
            };
            assert_eq!(found, expected, "{state} {health:?} {condition:?}");
        }
    }

    #[test]
    fn task_with_outdated_spec_does_not_meet_wait_condition() {
        let old = || Task { spec_version: 1, ..task(TaskState::Running, Health::None, None) };
        assert_eq!(evaluate(&view(old()), "web", WaitCondition::Serving), WaitStatus::Pending);
        // A task that is being replaced must not count, or stopping the service would miss the replacement task.
        let new = || task(TaskState::Ready, Health::None, None);
        let removing = Task { desired: TaskState::Remove, ..new() };
        for (task, is_complete) in [(new(), true), (old(), false), (removing, false)] {
            assert_eq!(view(task).has_all_tasks(&["web".into()]), is_complete);
        }
    }
}
