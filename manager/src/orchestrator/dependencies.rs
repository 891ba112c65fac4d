//! Evaluates `depends_on`: when a service's containers may start, and when those of a removed service may stop.

use model::{
    ContainerPhase, Dependency, DependencyCondition, FailureAction, Health, RestartCondition, Service, Task, TaskState,
    UpdateState,
};

use super::task::next_try;
use crate::state::State;

/// The status of a service's dependencies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All dependencies are met, so the service may start.
    Met,
    /// A dependency is not met yet. The string describes it.
    Waiting(String),
    /// A dependency will not be met without user intervention. The string gives the reason.
    Hopeless(String),
}

impl Verdict {
    /// Returns whether the service may start.
    pub fn is_met(&self) -> bool {
        *self == Self::Met
    }
}

/// Returns whether the service's tasks may start now.
///
/// For a service with rolling updates, dependencies are checked only once per spec version. After one task has been
/// allowed to run, the other tasks and their replacements start regardless of the dependencies.
pub fn gate(state: &State, service: &Service) -> Verdict {
    let has_begun = |task: &Task| task.spec_version == service.spec_version && task.desired == TaskState::Running;
    match service.spec.rolls() && state.tasks_of(service.id).any(has_begun) {
        true => Verdict::Met,
        false => verdict(state, service),
    }
}

/// Evaluates all dependencies of a service. Dependencies that are not deployed (`up --no-deps`) are ignored.
pub fn verdict(state: &State, service: &Service) -> Verdict {
    let Some(member) = &service.spec.stack else { return Verdict::Met };
    let mut verdict = Verdict::Met;
    for (key, dependency) in &service.spec.depends_on {
        let Some(other) = state.service_of_stack(&member.stack, key).filter(|other| !other.removing) else { continue };
        match judge(state, service, other, dependency) {
            Verdict::Met => {}
            Verdict::Waiting(why) => verdict = Verdict::Waiting(why),
            Verdict::Hopeless(_) if !dependency.required => {}
            Verdict::Hopeless(why) => return Verdict::Hopeless(why),
        }
    }
    verdict
}

fn judge(state: &State, service: &Service, other: &Service, dependency: &Dependency) -> Verdict {
    let key = other.spec.key();
    let slots = other.spec.mode.slots();
    let current = |task: &&Task| {
        task.is_live() && task.spec_version == other.spec_version && slots.is_none_or(|slots| task.slot <= slots)
    };
    // For a global service, one task is enough.
    let wanted = slots.unwrap_or(1) as usize;
    let tasks: Vec<&Task> = state.tasks_of(other.id).filter(current).collect();
    let mut verdict = Verdict::Met;
    if tasks.len() < wanted {
        let is_paused = other.update.as_ref().is_some_and(|update| update.state.is_paused());
        if is_paused {
            return Verdict::Hopeless(format!("the update of {key} is paused"));
        }
        verdict = Verdict::Waiting(format!("waiting for {key}"));
    }
    for task in tasks {
        match judge_task(other, task, dependency.condition) {
            Verdict::Met => {}
            Verdict::Waiting(_) if is_in_vain(service, task, dependency.condition) => {
                let code = task.status.container.as_ref().and_then(|container| container.exit_code).unwrap_or_default();
                return Verdict::Hopeless(format!("{key} exited with code {code}"));
            }
            Verdict::Waiting(why) => verdict = Verdict::Waiting(why),
            hopeless => return hopeless,
        }
    }
    given_up(service, other, dependency.condition).map_or(verdict, Verdict::Hopeless)
}

/// Returns whether a dependency that must complete, such as a migration, has failed and restarts indefinitely. An
/// update of `service` does not wait for such a task.
fn is_in_vain(service: &Service, task: &Task, condition: DependencyCondition) -> bool {
    let restarts = task.status.container.as_ref().map_or(0, |container| container.restart_count);
    let is_endless = restarts > 0 && task.spec.container.restart.is_endless(restarts);
    let updates = service.update.as_ref().is_some_and(|update| update.state.goes_on());
    updates && is_endless && condition == DependencyCondition::ServiceCompletedSuccessfully
}

/// Returns why an update of `service` cannot proceed if the update of its dependency, started at the same time or
/// later, was paused or rolled back. The dependency's tasks then run the wrong version.
///
/// With `failure_action: continue` the service accepts those tasks, unless the dependency must complete successfully,
/// as a migration does.
fn given_up(service: &Service, other: &Service, condition: DependencyCondition) -> Option<String> {
    let is_regardless = service.spec.update.is_some_and(|update| update.failure_action == FailureAction::Continue);
    if is_regardless && condition != DependencyCondition::ServiceCompletedSuccessfully {
        return None;
    }
    let (own, its) = (service.update.as_ref()?, other.update.as_ref()?);
    let waits = matches!(own.state, UpdateState::Updating | UpdateState::Paused) && its.started_at >= own.started_at;
    let fate = match its.state {
        state if state.is_paused() => "is paused",
        state if state.is_back() => "was rolled back",
        _ => return None,
    };
    waits.then(|| format!("the update of {} {fate}", other.spec.key()))
}

fn judge_task(service: &Service, task: &Task, condition: DependencyCondition) -> Verdict {
    let key = service.spec.key();
    let container = task.status.container.as_ref();
    let code = container.and_then(|container| container.exit_code);
    let reason = || task.status.error.as_deref().unwrap_or("no reason given");
    let exited = || {
        Verdict::Hopeless(match code {
            Some(code) => format!("{key} exited with code {code}"),
            None => format!("{key} terminated: {}", reason()),
        })
    };
    let waiting = |what: &str| Verdict::Waiting(format!("waiting for {key} to {what}"));
    if task.status.state == TaskState::Rejected {
        return Verdict::Hopeless(format!("{key} was rejected by its node: {}", reason()));
    }
    let ended = task.status.state.is_terminal();
    // The task did start, and it is about to be replaced.
    if task.status.state == TaskState::Failed && next_try(service, task).is_some() {
        return match condition {
            DependencyCondition::ServiceStarted => Verdict::Met,
            _ => waiting("be replaced after failing its health check"),
        };
    }
    let never_ran = container.is_some_and(|container| !container.started_at.is_set());
    // The status of an orphaned task does not predict that of its replacement.
    if task.status.state == TaskState::Orphaned && (never_ran || container.is_none() || !is_started(condition)) {
        return match task.spec.container.restart.condition {
            RestartCondition::No => Verdict::Hopeless(format!("{key} was on a node that is down")),
            _ => waiting("be rescheduled on another node"),
        };
    }
    match condition {
        // The start failed: the container never ran, or a post-start hook failed.
        DependencyCondition::ServiceStarted
            if task.status.state == TaskState::Failed && (never_ran || task.status.error.is_some()) =>
        {
            Verdict::Hopeless(format!("{key} could not be started: {}", reason()))
        }
        DependencyCondition::ServiceStarted if task.status.state >= TaskState::Running => Verdict::Met,
        DependencyCondition::ServiceStarted => waiting("start"),
        DependencyCondition::ServiceHealthy if ended => exited(),
        DependencyCondition::ServiceHealthy => match container.map(|container| container.health) {
            _ if task.status.state < TaskState::Running => waiting("start"),
            Some(Health::Healthy) => Verdict::Met,
            Some(Health::Unhealthy) => Verdict::Hopeless(format!("{key} is unhealthy")),
            // Health checks do not run between restarts.
            Some(Health::None) if container.is_some_and(|container| container.phase != ContainerPhase::Running) => {
                waiting("start")
            }
            Some(Health::None) => Verdict::Hopeless(format!("{key} has no health check")),
            Some(Health::Starting) | None => waiting("be healthy"),
        },
        DependencyCondition::ServiceCompletedSuccessfully => match task.status.state {
            TaskState::Complete if code == Some(0) => Verdict::Met,
            state if state.is_terminal() => exited(),
            _ => waiting("complete"),
        },
    }
}

fn is_started(condition: DependencyCondition) -> bool {
    condition == DependencyCondition::ServiceStarted
}

/// Returns whether a service that is being removed may stop. Dependents that are also being removed must stop first.
pub fn dependents_are_gone(state: &State, service: &Service) -> bool {
    let Some(member) = &service.spec.stack else { return true };
    let key = service.spec.key();
    let mut dependents = state
        .services_of_stack(&member.stack)
        .filter(|other| other.id != service.id && other.removing && other.spec.depends_on.contains_key(key));
    dependents.all(|other| state.tasks_of(other.id).next().is_none())
}
