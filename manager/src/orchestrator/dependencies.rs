//! Evaluates `depends_on`: when a service's containers may start, and when those of a removed service may stop.

use std::collections::BTreeSet;

use model::{
    ContainerPhase, Dependency, DependencyCondition, ErrorText, FailureAction, Health, MountSource, NodeState, Service,
    ServiceSpec, Task, TaskState, Timestamp, UpdateState, UpdateStatus,
};

use super::restart::replacement_delay;
use super::slots::DesiredSlots;
use crate::allocator::network_missing_vip;
use crate::liveness::Timing;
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
    if let Some(old) = state.predecessor_of(service) {
        return DependencyStatus::Waiting(format!("waiting for the removal of service {}", old.spec.name));
    }

    let is_released = |task: &Task| task.spec_version == service.spec_version && task.desired == TaskState::Running;
    let has_started =
        || service.has_started() && !service.is_scheduled() || state.tasks_of(service.id).any(is_released);
    if service.spec.depends_on.is_empty() || service.spec.is_swarm() && has_started() {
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

/// Returns whether the dependencies of a scheduled job are met, and serve the release that the job was deployed with.
/// A job that gives up a volume, such as a backup, also depends on the services that still have it.
pub fn have_succeeded(state: &State, job: &Service) -> bool {
    let is_later_rollback = |it: &UpdateStatus| it.state.is_rollback() && it.started_at > job.meta.updated_at;
    let is_behind = |other: &Service| other.has_candidate() || other.update.as_ref().is_some_and(is_later_rollback);

    let dropped = &volumes(job.serving_spec()) - &volumes(&job.spec);
    let members = job.spec.stack.iter().flat_map(|member| state.services_of_stack(&member.stack));
    let sharing = members.filter(|other| !other.is_scheduled() && !volumes(other.serving_spec()).is_disjoint(&dropped));
    evaluate(state, job).is_met() && !state.dependencies_of(job).chain(sharing).any(is_behind)
}

fn volumes(spec: &ServiceSpec) -> BTreeSet<&String> {
    let names = spec.mounts().filter_map(|mount| match &mount.source {
        MountSource::Volume { name, .. } => name.as_ref(),
        _ => None,
    });
    names.collect()
}

/// Evaluates all dependencies of a service. Those that are skipped or not deployed are ignored.
pub fn evaluate(state: &State, service: &Service) -> DependencyStatus {
    let Some(member) = &service.spec.stack else { return DependencyStatus::Met };
    let mut outcome = DependencyStatus::Met;
    for (key, dependency) in service.spec.depends_on.iter().filter(|(_, on)| !on.skipped) {
        let other = state.service_of_stack(&member.stack, key).filter(|other| !other.removing);
        let status = match (missing_from_release(state, service, key, dependency), other) {
            (Some(reason), _) => DependencyStatus::failed(reason),
            (None, Some(other)) => evaluate_dependency(state, service, other, dependency),
            (None, None) => continue,
        };

        match status {
            DependencyStatus::Met => {}
            DependencyStatus::Waiting(why) => outcome = DependencyStatus::Waiting(why),
            DependencyStatus::Failed(_) if !dependency.required => {}
            DependencyStatus::Failed(why) => return DependencyStatus::Failed(why),
        }
    }
    outcome
}

/// Returns why a service of an unfinished release cannot get the dependency that it was released with: its migration
/// was cancelled, or it is a migration and its database was rolled back.
fn missing_from_release(state: &State, service: &Service, key: &str, dependency: &Dependency) -> Option<String> {
    let stack = &service.spec.stack.as_ref()?.stack;
    let release = state.releases.get(stack)?.back().filter(|release| !release.converged && !service.has_started())?;
    let wanted = release.services.iter().find(|spec| spec.key() == key)?;
    let other = state.service_of_stack(stack, key).filter(|other| !other.removing);
    let is_undone = |other: &Service| {
        let left = other
            .previous
            .as_ref()
            .filter(|left| left.spec.has_same_settings(wanted) && !other.spec.has_same_settings(wanted));
        left.is_some_and(|left| left.spec_version > other.spec_version || other.spec.max_slots() == Some(0))
    };

    let is_missing = match dependency.condition {
        DependencyCondition::ServiceCompletedSuccessfully => other.is_none_or(is_undone),
        _ => state.is_one_off(service) && !service.is_scheduled() && other.is_some_and(is_undone),
    };
    let is_cancelled = other.is_none_or(|other| other.spec.max_slots() == Some(0));
    is_missing.then(|| {
        if is_cancelled {
            format!("{key} was cancelled before the release had succeeded; deploy it again")
        } else {
            format!("the update of {key} was rolled back")
        }
    })
}

fn evaluate_dependency(state: &State, service: &Service, other: &Service, dependency: &Dependency) -> DependencyStatus {
    // Its next run may be days away.
    if other.is_scheduled() {
        return DependencyStatus::Met;
    }
    // The serving revision of a scheduled job does not wait for a later release.
    let is_migration = dependency.condition == DependencyCondition::ServiceCompletedSuccessfully;
    if service.is_scheduled() && service.has_started() && (is_migration || other.has_candidate() || other.is_paused()) {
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
    // An update that was deployed together with a canary waits for its promotion. Other tasks use the stable version.
    let stable = other.stable().filter(|_| !service.is_released_with(other));
    let version = stable.map_or(other.spec_version, |stable| stable.spec_version);
    let current = |task: &&Task| task.is_live() && task.spec_version == version && other.has_slot(task.slot);
    // For a global service, one task is enough.
    let wanted = slots.unwrap_or(1) as usize;
    let tasks: Vec<&Task> = state.tasks_of(other.id).filter(current).collect();
    let mut outcome = DependencyStatus::Met;
    if tasks.len() < wanted {
        if other.is_paused() && other.stable().is_none() {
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
    failed_dependency_update(service, other, dependency.condition).map_or(outcome, DependencyStatus::failed)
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

/// Returns the reason why the update of `service` is blocked by a failed update of its dependency `other`, or `None`.
///
/// The update is blocked if the dependency's update started at the same time or later, and was paused or rolled back.
/// The dependency's tasks then run the wrong version. With `failure_action: continue` the service accepts those tasks,
/// unless the dependency must complete successfully, as a migration does.
fn failed_dependency_update(service: &Service, other: &Service, condition: DependencyCondition) -> Option<String> {
    let continues_on_failure =
        service.spec.update_config().is_some_and(|update| update.failure_action == FailureAction::Continue);
    if continues_on_failure && condition != DependencyCondition::ServiceCompletedSuccessfully {
        return None;
    }

    let own = service.update.as_ref()?;
    let other_update = other.update.as_ref()?;
    let waits =
        matches!(own.state, UpdateState::Updating | UpdateState::Paused) && other_update.started_at >= own.started_at;
    let description = match other_update.state {
        state if state.is_paused() && other.stable().is_none() => "is paused",
        state if state.is_rollback() => "was rolled back",
        _ => return None,
    };
    waits.then(|| format!("the update of {} {description}", other.spec.key()))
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
    let Some(member) = &service.spec.stack else { return true };
    let key = service.spec.key();
    let mut dependents = state
        .services_of_stack(&member.stack)
        .filter(|other| other.id != service.id && other.removing && other.spec.depends_on.contains_key(key));
    dependents.all(|other| state.tasks_of(other.id).next().is_none())
}
