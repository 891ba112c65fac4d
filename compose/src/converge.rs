//! Decides whether an application has reached the requested state, given a snapshot of the project. Pure.

use model::{ContainerPhase, Health, Service, Task, TaskState};

use crate::state::ProjectState;

/// The container state to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCondition {
    /// Every container is created and ready to start (`create`).
    Created,
    /// Every container has been started.
    Started,
    /// Every container is running, and healthy if it has a health check (`--wait`).
    Serving,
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
    Failed(String),
}

/// Evaluates a wait condition for the services in `keys`. `since` is the cluster state version that includes the
/// requested change. An older snapshot always yields [`WaitStatus::Pending`].
pub fn evaluate(view: &ProjectState, keys: &[String], condition: WaitCondition, since: u64) -> WaitStatus {
    if view.version < since {
        return WaitStatus::Pending;
    }
    let mut result = WaitStatus::Reached;
    for key in keys {
        let Some(service) = view.service(key) else {
            return WaitStatus::Failed(format!("service {key} no longer exists"));
        };
        match evaluate_service(view, service, condition) {
            WaitStatus::Failed(reason) => return WaitStatus::Failed(reason),
            WaitStatus::Pending => result = WaitStatus::Pending,
            WaitStatus::Reached => {}
        }
    }
    result
}

fn evaluate_service(view: &ProjectState, service: &Service, condition: WaitCondition) -> WaitStatus {
    let slots = service.spec.mode.slots();
    let current: Vec<&Task> = view
        .current_tasks(service)
        .into_iter()
        .filter(|task| task.spec_version == service.spec_version)
        .filter(|task| slots.is_none_or(|slots| task.slot <= slots))
        .collect();
    let mut result =
        if current.len() < slots.unwrap_or(1) as usize { WaitStatus::Pending } else { WaitStatus::Reached };
    if view.tasks_of(service).iter().any(|task| task.desired == TaskState::Remove) {
        result = WaitStatus::Pending;
    }
    for task in current {
        match evaluate_task(view, task, condition) {
            WaitStatus::Failed(reason) => return WaitStatus::Failed(reason),
            WaitStatus::Pending => result = WaitStatus::Pending,
            WaitStatus::Reached => {}
        }
    }
    result
}

fn evaluate_task(view: &ProjectState, task: &Task, condition: WaitCondition) -> WaitStatus {
    let status = &task.status;
    let container = status.container.as_ref();
    let code = container.and_then(|container| container.exit_code);
    match (status.state, condition) {
        (TaskState::Rejected, _) => {
            let reason = status.error.as_deref().unwrap_or("rejected by the node");
            WaitStatus::Failed(format!("{}: {reason}", task.name))
        }
        // The container failed to start, or a post-start hook failed.
        (TaskState::Failed, _) if status.error.is_some() => {
            let reason = status.error.as_deref().unwrap_or_default();
            WaitStatus::Failed(format!("{}: {reason}", task.name))
        }
        (TaskState::Failed, WaitCondition::Serving | WaitCondition::Completed) => {
            WaitStatus::Failed(format!("{} exited with code {}", task.name, code.unwrap_or(1)))
        }
        (TaskState::Complete, WaitCondition::Serving | WaitCondition::Completed) if code != Some(0) => {
            WaitStatus::Failed(format!("{} exited", task.name))
        }
        (TaskState::Orphaned, _) => WaitStatus::Failed(format!("{}: its node is down or was removed", task.name)),
        (state, _) if state.is_terminal() => WaitStatus::Reached,
        (state, WaitCondition::Created) => {
            if state >= TaskState::Ready {
                WaitStatus::Reached
            } else {
                WaitStatus::Pending
            }
        }
        (TaskState::Running, WaitCondition::Started) => WaitStatus::Reached,
        (TaskState::Running, WaitCondition::Serving) => match container.map(|c| (c.phase, c.health)) {
            Some((_, Health::Unhealthy)) => WaitStatus::Failed(format!("{} is unhealthy", task.name)),
            Some((ContainerPhase::Running, Health::None | Health::Healthy)) => WaitStatus::Reached,
            _ => WaitStatus::Pending,
        },
        _ if view.blocked.contains(&task.id) => {
            let why = view.waiting.get(&task.id).map_or("a dependency has failed", String::as_str);
            WaitStatus::Failed(format!("{} cannot start: {why}", task.name))
        }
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
            failed_attempts: 0,
            pinned_node: None,
            fencing_token: None,
            status: TaskStatus { state, container: Some(container), ..TaskStatus::default() },
        }
    }

    fn evaluate_single(task: Task, condition: WaitCondition) -> WaitStatus {
        let view = ProjectState { services: vec![service()], tasks: vec![task], version: 5, ..ProjectState::default() };
        assert_eq!(
            evaluate(&view, &["web".into()], condition, 6),
            WaitStatus::Pending,
            "an outdated snapshot must be pending"
        );
        evaluate(&view, &["web".into()], condition, 5)
    }

    #[test]
    fn serving_condition_requires_health_but_started_condition_does_not() {
        let healths = [(Health::None, true), (Health::Healthy, true), (Health::Starting, false)];
        for (health, serves) in healths {
            let running = || task(TaskState::Running, health, None);
            assert_eq!(evaluate_single(running(), WaitCondition::Started), WaitStatus::Reached);
            assert_eq!(evaluate_single(running(), WaitCondition::Serving) == WaitStatus::Reached, serves);
        }
        assert!(matches!(
            evaluate_single(task(TaskState::Running, Health::Unhealthy, None), WaitCondition::Serving),
            WaitStatus::Failed(_)
        ));
        assert_eq!(
            evaluate_single(task(TaskState::Starting, Health::None, None), WaitCondition::Started),
            WaitStatus::Pending
        );
    }

    #[test]
    fn created_condition_is_met_when_task_is_ready() {
        assert_eq!(
            evaluate_single(task(TaskState::Ready, Health::None, None), WaitCondition::Created),
            WaitStatus::Reached
        );
        assert_eq!(
            evaluate_single(task(TaskState::Preparing, Health::None, None), WaitCondition::Created),
            WaitStatus::Pending
        );
        assert!(matches!(
            evaluate_single(task(TaskState::Rejected, Health::None, None), WaitCondition::Created),
            WaitStatus::Failed(_)
        ));
    }

    #[test]
    fn result_for_exited_task_depends_on_wait_condition() {
        assert_eq!(
            evaluate_single(task(TaskState::Complete, Health::None, Some(0)), WaitCondition::Serving),
            WaitStatus::Reached
        );
        assert!(matches!(
            evaluate_single(task(TaskState::Failed, Health::None, Some(3)), WaitCondition::Serving),
            WaitStatus::Failed(_)
        ));
        assert_eq!(
            evaluate_single(task(TaskState::Failed, Health::None, Some(3)), WaitCondition::Started),
            WaitStatus::Reached
        );
        assert!(matches!(
            evaluate_single(task(TaskState::Rejected, Health::None, None), WaitCondition::Started),
            WaitStatus::Failed(_)
        ));
        let mut failed = task(TaskState::Failed, Health::None, Some(127));
        failed.status.error = Some("no such program".into());
        assert_eq!(
            evaluate_single(failed, WaitCondition::Started),
            WaitStatus::Failed("web-1: no such program".into())
        );
    }

    #[test]
    fn task_with_outdated_spec_does_not_meet_wait_condition() {
        let old = || Task { spec_version: 1, ..task(TaskState::Running, Health::None, None) };
        assert_eq!(evaluate_single(old(), WaitCondition::Started), WaitStatus::Pending);
        // A task that is being replaced must not count, or stopping the service would miss the replacement task.
        let new = || task(TaskState::Ready, Health::None, None);
        let removing = Task { desired: TaskState::Remove, ..new() };
        for (task, is_complete) in [(new(), true), (old(), false), (removing, false)] {
            let view = ProjectState { services: vec![service()], tasks: vec![task], ..ProjectState::default() };
            assert_eq!(view.has_all_tasks(&["web".into()]), is_complete);
        }
    }
}
