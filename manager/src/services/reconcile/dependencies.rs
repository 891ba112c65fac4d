//! Evaluates `depends_on`: when a service's containers may start, and when those of a removed service may stop.

use model::{
    ContainerPhase, Dependency, DependencyCondition, ErrorText, Health, Need, NeedKind, NodeState, Service, Task,
    TaskState, Timestamp,
};

use super::restart::replacement_delay;
use super::slots::DesiredSlots;
use crate::scheduling::allocator::network_missing_vip;
use crate::scheduling::timing::Timing;
use crate::state::State;

/// The status of a service's dependencies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DependencyStatus {
    /// All dependencies are met, so the service may start.
    Met,
    /// A dependency is not met yet. The string describes it.
    Waiting(String),
    /// A dependency will not be met without user intervention. The text gives the reason.
    Failed(ErrorText),
}

impl DependencyStatus {
    /// Creates a failure whose reason quotes no error.
    fn failed(reason: String) -> Self {
        Self::Failed(ErrorText::public(reason))
    }

    /// Returns whether the service may start.
    pub fn is_met(&self) -> bool {
        *self == Self::Met
    }
}

/// Returns whether the service's tasks may start now.
///
/// For a service with rolling updates, dependencies are checked only once per spec version. After one task has been
/// allowed to run, the other tasks and their replacements start regardless of the dependencies. A scheduled job
/// checks them for each run.
pub fn check_start(state: &State, service: &Service) -> DependencyStatus {
    if service.create_only && service.spec.is_derived() && state.tasks_of(service.id).all(|it| it.node.is_some()) {
        return DependencyStatus::Waiting("waiting for its client to attach".into());
    }
    if let Some(reason) = state.preview_hold(service) {
        return DependencyStatus::Waiting(reason);
    }

    if let Some(old) = state.predecessor_of(service) {
        return DependencyStatus::Waiting(format!("waiting for the removal of service {}", old.spec.name));
    }

    let is_released = |task: &Task| task.spec_version == service.spec_version && task.desired == TaskState::Running;
    let has_started =
        || service.has_started() && !service.is_scheduled() || state.tasks_of(service.id).any(is_released);
    if service.is_paused() && !service.has_new_target() && !has_started() {
        return DependencyStatus::Waiting("waiting for the next deployment".into());
    }
    let waits = !service.spec.depends_on.is_empty() || !service.needs.is_empty();
    if !waits || service.spec.is_swarm() && has_started() {
        return DependencyStatus::Met;
    }
    evaluate(state, service)
}

/// Returns until when the stored health of the service's dependencies is in doubt. That time may have passed.
///
/// A node may have rebooted unnoticed before `watched_since`, or while it was down. Its next report ends the doubt. A
/// report that repeats a status is not stored, so the doubt also ends once a silent node would have been marked down.
pub fn health_in_doubt_until(
    state: &State,
    service: &Service,
    watched_since: Timestamp,
    now: Timestamp,
) -> Option<Timestamp> {
    let must_be_healthy = |other: &&Service| {
        let dependency = service.spec.depends_on.get(other.spec.key());
        dependency.is_some_and(|it| it.condition == DependencyCondition::ServiceHealthy)
    };
    let wait = Timing::of(state).heartbeat_timeout.saturating_mul(2);
    let end_of_doubt = |task: &Task| {
        let node = state.nodes.get(&task.node?)?;
        let returned_at = node.stale_since.and(Some(node.meta.updated_at)).filter(|at| *at <= now);
        let since = returned_at.map_or(watched_since, |at| at.max(watched_since));
        (!(since..=now).contains(&task.meta.updated_at)).then(|| since.plus(wait))
    };

    let tasks = state.dependencies_of(service).filter(must_be_healthy).flat_map(|other| state.tasks_of(other.id));
    tasks.filter(|task| task.is_live()).filter_map(end_of_doubt).max()
}

/// Evaluates what a service waits for: the needs of its target, or else its `depends_on`. Dependencies that are
/// skipped or not deployed are ignored.
pub fn evaluate(state: &State, service: &Service) -> DependencyStatus {
    if service.spec.is_swarm() && !(service.is_scheduled() && service.has_started()) {
        let others = service.needs.iter().map(|(id, need)| (state.services.get(id), need));
        return worst(others.map(|(other, need)| evaluate_need(state, service, other, need)));
    }

    let deployed = state.dependencies_of(service).filter(|other| !other.removing);
    worst(deployed.filter_map(|other| {
        let dependency = service.spec.depends_on.get(other.spec.key()).filter(|it| !it.skipped)?;
        Some(tolerating(dependency, evaluate_condition(state, service, other, dependency)))
    }))
}

fn worst(statuses: impl Iterator<Item = DependencyStatus>) -> DependencyStatus {
    let mut outcome = DependencyStatus::Met;
    for status in statuses {
        match status {
            DependencyStatus::Met => {}
            DependencyStatus::Waiting(_) => outcome = status,
            DependencyStatus::Failed(_) => return status,
        }
    }
    outcome
}

/// Turns the failure of an optional dependency into a success.
fn tolerating(dependency: &Dependency, status: DependencyStatus) -> DependencyStatus {
    match status {
        DependencyStatus::Failed(_) if !dependency.required => DependencyStatus::Met,
        status => status,
    }
}

fn evaluate_need(state: &State, service: &Service, other: Option<&Service>, need: &Need) -> DependencyStatus {
    let Some(other) = other.filter(|other| !other.removing) else {
        let is_awaited = |(key, on): &(&String, &Dependency)| {
            let present = state.dependencies_of(service).any(|it| it.spec.key() == *key && !it.removing);
            on.required && on.condition == DependencyCondition::ServiceCompletedSuccessfully && !present
        };
        return service.spec.depends_on.iter().find(is_awaited).map_or(DependencyStatus::Met, |(key, _)| {
            DependencyStatus::failed(format!("{key} was cancelled before the release had succeeded; deploy it again"))
        });
    };

    let success = (need.kind == NeedKind::Success).then(|| evaluate_rollout(other, need, NeedKind::Success));
    let dependency = service.spec.depends_on.get(other.spec.key()).filter(|it| !it.skipped);
    let condition = dependency.map(|dependency| {
        let rollout = match dependency.condition {
            _ if other.is_scheduled() => DependencyStatus::Met,
            DependencyCondition::ServiceCompletedSuccessfully => DependencyStatus::Met,
            DependencyCondition::ServiceHealthy => evaluate_rollout(other, need, NeedKind::Condition),
            // A hook or a scheduled job works with the new version of what it depends on.
            _ if service.is_scheduled() || service.spec.mode.is_job() && dependency.required => {
                evaluate_rollout(other, need, NeedKind::Success)
            }
            DependencyCondition::ServiceStarted => DependencyStatus::Met,
        };
        tolerating(
            dependency,
            if rollout.is_met() { evaluate_condition(state, service, other, dependency) } else { rollout },
        )
    });
    worst(success.into_iter().chain(condition))
}

/// Returns whether the revision that `need` names, or a later one, is stable. A first revision is so from the start,
/// which is not enough for [`NeedKind::Success`].
fn evaluate_rollout(other: &Service, need: &Need, kind: NeedKind) -> DependencyStatus {
    let key = other.spec.key();
    let is_stable = other.stable_version() >= need.spec_version;

    if other.spec_version < need.spec_version {
        DependencyStatus::failed(format!("the update of {key} was rolled back"))
    } else if !is_stable && other.is_paused() && !other.is_in_canary() {
        DependencyStatus::failed(format!("the update of {key} is paused"))
    } else if !is_stable {
        DependencyStatus::Waiting(format!("waiting for the update of {key}"))
    } else if other.is_new && kind == NeedKind::Success {
        DependencyStatus::Waiting(format!("waiting for {key} to be ready"))
    } else {
        DependencyStatus::Met
    }
}

/// Evaluates the condition of `depends_on` on the tasks of `other`.
fn evaluate_condition(state: &State, service: &Service, other: &Service, dependency: &Dependency) -> DependencyStatus {
    // Its next run may be days away.
    if other.is_scheduled() {
        return DependencyStatus::Met;
    }
    // The stable revision of a scheduled job does not wait for a later release.
    let is_migration = dependency.condition == DependencyCondition::ServiceCompletedSuccessfully;
    if service.is_scheduled() && service.has_started() && (is_migration || other.has_new_target() || other.is_paused())
    {
        return DependencyStatus::Met;
    }

    let key = other.spec.key();
    if service.spec.is_swarm() && !dependency.required && is_started(dependency.condition) {
        return match is_about_to_start(state, other) {
            true => DependencyStatus::Waiting(format!("waiting for {key} to start")),
            false => DependencyStatus::Met,
        };
    }
    let slots = other.spec.mode.slots();
    // A later target of the dependency, or its canary, does not concern a service that only needs it to work.
    let is_stable =
        other.is_in_canary() || service.spec.is_swarm() && dependency.condition == DependencyCondition::ServiceHealthy;
    let version = if is_stable { other.stable_version() } else { other.spec_version };
    let current = |task: &&Task| task.is_live() && task.spec_version == version && other.has_slot(task.slot);
    // For a global service, one task is enough.
    let wanted = slots.unwrap_or(1) as usize;
    let tasks: Vec<&Task> = state.tasks_of(other.id).filter(current).collect();
    let mut outcome = DependencyStatus::Met;
    if tasks.len() < wanted {
        if other.is_paused() && !other.is_in_canary() {
            return DependencyStatus::failed(format!("the update of {key} is paused"));
        }
        outcome = DependencyStatus::Waiting(format!("waiting for {key}"));
    }
    for task in tasks {
        match evaluate_task(state, other, task, dependency.condition) {
            DependencyStatus::Met => {}
            DependencyStatus::Waiting(_) if is_restarting_forever(service, task, dependency.condition) => {
                let code = task.status.container.as_ref().and_then(|container| container.exit_code).unwrap_or_default();
                return DependencyStatus::failed(format!("{key} exited with code {code}"));
            }
            DependencyStatus::Waiting(why) => outcome = DependencyStatus::Waiting(why),
            failed => return failed,
        }
    }
    if is_migration && other.is_paused() && !outcome.is_met() {
        return DependencyStatus::failed(format!("the update of {key} is paused"));
    }
    outcome
}

/// Returns whether a task of the service is making its first attempt to start. Swarm ignores `depends_on`, so a stack
/// must not wait for a dependency that has failed or that no node can run.
fn is_about_to_start(state: &State, service: &Service) -> bool {
    if service.is_paused() {
        return false;
    }

    let is_current = |task: &&Task| task.is_live() && task.spec_version == service.spec_version;
    let mut tasks = state.tasks_of(service.id).filter(is_current).peekable();
    if tasks.peek().is_none() {
        return DesiredSlots::new(state, service).iter().next().is_some();
    }

    // Once a service has its VIP, the round that creates a task also assigns it, unless no node is suitable.
    let awaits_vip = network_missing_vip(state, service).is_some();
    tasks.any(|task| {
        let is_first_attempt = task.status.state < TaskState::Running && task.failed_attempts == 0;
        is_first_attempt && !task.intent.stopped && (task.node.is_some() || awaits_vip)
    })
}

/// Returns whether `task` belongs to a dependency that must complete, such as a migration, but keeps failing and
/// restarting without limit. An update of `service` does not wait for such a task.
fn is_restarting_forever(service: &Service, task: &Task, condition: DependencyCondition) -> bool {
    let restarts = task.status.container.as_ref().map_or(0, |container| container.restart_count);
    let is_endless = restarts > 0 && task.spec.container.restart.may_restart_forever(restarts);
    let updates = service.update.as_ref().is_some_and(|update| update.state.is_in_progress());
    updates && is_endless && condition == DependencyCondition::ServiceCompletedSuccessfully
}

fn evaluate_task(state: &State, service: &Service, task: &Task, condition: DependencyCondition) -> DependencyStatus {
    let key = service.spec.key();
    let container = task.status.container.as_ref();
    let code = container.and_then(|container| container.exit_code);
    let failed_with_error = |what: &str| {
        let error = task.status.error.clone().unwrap_or_else(|| "no reason given".into());
        DependencyStatus::Failed(error.quote(|error| format!("{key} {what}: {error}")))
    };
    let exited = || match code {
        Some(code) => DependencyStatus::failed(format!("{key} exited with code {code}")),
        None => failed_with_error("terminated"),
    };

    let waiting = |what: &str| DependencyStatus::Waiting(format!("waiting for {key} to {what}"));
    if task.status.state == TaskState::Rejected {
        return failed_with_error("was rejected by its node");
    }

    let ended = task.status.state.is_terminal();
    // The task did start, and it is about to be replaced.
    if matches!(task.status.state, TaskState::Failed | TaskState::Shutdown)
        && !task.status.failed_to_start()
        && replacement_delay(state, service, task).is_some()
    {
        return match condition {
            DependencyCondition::ServiceStarted if task.status.has_run() => DependencyStatus::Met,
            _ => waiting("be replaced"),
        };
    }

    let never_ran = container.is_some_and(|container| !container.started_at.is_set());
    // The status of an orphaned task does not predict that of its replacement.
    if task.status.state == TaskState::Orphaned && (never_ran || container.is_none() || !is_started(condition)) {
        return match replacement_delay(state, service, task) {
            None => DependencyStatus::failed(format!("{key} was on a node that is down")),
            Some(_) => waiting("be rescheduled on another node"),
        };
    }

    let node = task.node.and_then(|node| state.nodes.get(&node));
    match condition {
        // The start failed: the container never ran, or a post-start hook failed.
        DependencyCondition::ServiceStarted
            if task.status.state == TaskState::Failed && (never_ran || task.status.error.is_some()) =>
        {
            failed_with_error("could not be started")
        }
        // A container of `up` keeps running after a post-start hook has failed.
        _ if task.status.is_running_with_error() && !service.spec.is_swarm() => {
            failed_with_error("could not be started")
        }
        DependencyCondition::ServiceStarted if task.status.state >= TaskState::Running => DependencyStatus::Met,
        DependencyCondition::ServiceStarted => waiting("start"),
        DependencyCondition::ServiceHealthy if ended => exited(),
        DependencyCondition::ServiceHealthy => match container.map(|container| container.health) {
            _ if task.status.state < TaskState::Running => waiting("start"),
            _ if node.is_some_and(|node| node.state == NodeState::Down) => waiting("be healthy: its node is down"),
            Some(Health::Healthy) => DependencyStatus::Met,
            Some(Health::Unhealthy) => DependencyStatus::failed(format!("{key} is unhealthy")),
            // Health checks do not run between restarts.
            Some(Health::None) if container.is_some_and(|container| container.phase != ContainerPhase::Running) => {
                waiting("start")
            }
            Some(Health::None) => DependencyStatus::failed(format!("{key} has no health check")),
            Some(Health::Starting | Health::Unready) | None => waiting("be healthy"),
        },
        DependencyCondition::ServiceCompletedSuccessfully => match task.status.state {
            TaskState::Complete if code == Some(0) => DependencyStatus::Met,
            state if state.is_terminal() => exited(),
            _ => waiting("complete"),
        },
    }
}

fn is_started(condition: DependencyCondition) -> bool {
    condition == DependencyCondition::ServiceStarted
}

/// Returns whether a service that is being removed may stop. Dependents that are also being removed must stop first.
pub fn dependents_are_removed(state: &State, service: &Service) -> bool {
    let mut dependents = state.dependents_of(service).filter(|other| other.id != service.id && other.removing);
    dependents.all(|other| state.tasks_of(other.id).next().is_none())
}
