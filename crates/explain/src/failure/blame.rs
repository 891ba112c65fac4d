//! Finds the service and the task that have caused a failure. Pure.

use model::{Health, Service, Task, TaskState, UpdateState};

use super::wording::{self, OUT_OF_MEMORY, UNHEALTHY};
use crate::group;
use crate::health::{awaits_promotion, task_health};
use crate::snapshot::Snapshot;

/// The origin of a failure.
pub(super) struct Blame<'a> {
    /// The name of the service.
    pub name: String,
    /// `None` if a rollback has removed the service.
    pub service: Option<&'a Service>,
    pub task: Option<&'a Task>,
    pub cause: String,
}

/// Why a task keeps its release from succeeding, from the least to the most telling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    /// It waits for another task, or for its turn.
    Held,
    Starting,
    Unplaced,
    Failed,
}

/// A live task of a service's newest revision that is not ready.
#[derive(Clone, Copy)]
struct Suspect<'a> {
    trouble: Trouble,
    service: &'a Service,
    task: &'a Task,
}

impl<'a> Blame<'a> {
    /// Explains the failed update of `service`, or the trouble of a service that has never succeeded.
    pub fn of_service(snapshot: &'a Snapshot, service: &'a Service) -> Option<Self> {
        if !service.spec.is_swarm() || service.removing || awaits_promotion(service) {
            return None;
        }

        let needs_attention = |it: &Suspect<'_>| task_health(snapshot, it.task).0.needs_attention();
        let suspect = suspects(snapshot, service).filter(needs_attention).max_by_key(|it| it.trouble);

        // After a rollback, a new problem is not the fault of the failed release.
        let has_failed = |state: UpdateState| match state {
            UpdateState::RollbackCompleted => suspect.is_none(),
            state => state.is_paused() || state.is_rollback(),
        };
        let Some(reason) =
            service.update.as_ref().filter(|it| has_failed(it.state)).and_then(|it| it.reason.as_deref())
        else {
            let is_unproven = service.is_new || service.spec.mode.is_job();
            return suspect.filter(|it| is_unproven && it.trouble > Trouble::Held).map(|it| it.blame(snapshot));
        };

        let of_release = service.spec.owning_stack().and_then(|stack| Self::of_release(snapshot, stack, reason));
        of_release.or_else(|| Some(Self::of_reason(snapshot, service, reason)))
    }

    /// Explains the `failure` of a release, which names a service of `stack`.
    pub fn of_release(snapshot: &'a Snapshot, stack: &str, failure: &str) -> Option<Self> {
        let (name, reason) = wording::split_release_failure(failure)?;
        Some(match snapshot.services_of_stack(stack).find(|service| service.spec.name == name) {
            Some(service) => Self::of_reason(snapshot, service, reason),
            None => Self { name: name.to_owned(), service: None, task: None, cause: failure.to_owned() },
        })
    }

    /// Explains a task of `stack` that has failed. A job comes first, because other services fail without it.
    pub fn of_failed_task(snapshot: &'a Snapshot, stack: &str) -> Option<Self> {
        worst_of_stack(snapshot, stack).filter(|it| it.trouble == Trouble::Failed).map(|it| it.blame(snapshot))
    }

    /// Explains what `stack` is waiting for: a task, or else an update whose tasks all serve.
    pub fn of_wait(snapshot: &'a Snapshot, stack: &str) -> Option<Self> {
        let of_update = |service: &'a Service| {
            let update = service.update.as_ref().filter(|update| update.state.is_in_progress())?;
            Some(Self::new(snapshot, service, None, "has not finished", &update.message))
        };
        let of_task = worst_of_stack(snapshot, stack).map(|it| it.blame(snapshot));
        of_task.or_else(|| snapshot.services_of_stack(stack).find_map(of_update))
    }

    /// Follows the `reason` for which `service` has failed to the task, or to the dependency, that it names.
    fn of_reason(snapshot: &'a Snapshot, service: &'a Service, reason: &str) -> Self {
        let named = snapshot.tasks_of(service.id).filter(|task| wording::mentions(reason, task));
        if let Some(task) = named.max_by_key(|task| task.meta.created_at) {
            return Self::new(snapshot, service, Some(last_failed_attempt(snapshot, task)), "failed", reason);
        }

        let is_named = |other: &&Service| {
            let key = other.spec.key();
            service.spec.depends_on.contains_key(key) && reason.split([' ', ':']).any(|word| word == key)
        };
        let stack = service.spec.owning_stack().into_iter().flat_map(|stack| snapshot.services_of_stack(stack));
        match stack.filter(is_named).find_map(|other| failed_task(snapshot, other)) {
            Some(dependency) => dependency.blame(snapshot),
            None => {
                let task = failed_task(snapshot, service).map(|it| last_failed_attempt(snapshot, it.task));
                Self::new(snapshot, service, task, "failed", reason)
            }
        }
    }

    fn new(snapshot: &Snapshot, service: &'a Service, task: Option<&'a Task>, verb: &str, reason: &str) -> Self {
        let name = service.spec.name.clone();
        let kind = if is_job(snapshot, service) { "job" } else { "service" };
        Self { cause: format!("{kind} {name} {verb}: {reason}"), name, service: Some(service), task }
    }
}

impl<'a> Suspect<'a> {
    fn blame(self, snapshot: &'a Snapshot) -> Blame<'a> {
        let task = last_failed_attempt(snapshot, self.task);
        let verb = match self.trouble {
            Trouble::Failed => "failed",
            Trouble::Unplaced | Trouble::Held => "cannot start",
            Trouble::Starting if is_job(snapshot, self.service) => "has not finished",
            Trouble::Starting => "is not ready",
        };
        Blame::new(snapshot, self.service, Some(task), verb, &describe(snapshot, task))
    }
}

/// Returns whether the service is meant to end: it is a job, or another service waits for its completion.
pub(super) fn is_job(snapshot: &Snapshot, service: &Service) -> bool {
    let stack = service.spec.owning_stack().into_iter().flat_map(|stack| snapshot.services_of_stack(stack));
    service.spec.mode.is_job() || service.spec.is_awaited(stack.map(|other| &other.spec))
}

/// Returns whether the task has been rejected, has crashed or is unhealthy.
pub(super) fn has_failed(task: &Task) -> bool {
    let status = &task.status;
    let is_unhealthy = status.containers().any(|container| container.health == Health::Unhealthy);

    matches!(status.state, TaskState::Failed | TaskState::Rejected)
        || status.state != TaskState::Complete && (status.error.is_some() || status.restart_count() > 0 || is_unhealthy)
}

fn worst_of_stack<'a>(snapshot: &'a Snapshot, stack: &str) -> Option<Suspect<'a>> {
    let services = snapshot.services_of_stack(stack).filter(|service| !service.removing && !service.retiring);
    let worst = services.filter_map(|service| suspects(snapshot, service).max_by_key(|it| it.trouble));
    worst.max_by_key(|it| (it.trouble, is_job(snapshot, it.service)))
}

/// Returns a failed task of the service, unless it has returned to a revision that is not to blame.
fn failed_task<'a>(snapshot: &'a Snapshot, service: &'a Service) -> Option<Suspect<'a>> {
    let has_returned = service.update.as_ref().is_some_and(|update| update.state.is_rollback());
    suspects(snapshot, service).find(|it| it.trouble == Trouble::Failed && !has_returned)
}

fn suspects<'a>(snapshot: &'a Snapshot, service: &'a Service) -> impl Iterator<Item = Suspect<'a>> {
    let is_job = is_job(snapshot, service);
    let is_newest = |task: &&Task| task.is_live() && task.spec_version == service.spec_version && task.run.is_none();

    snapshot.tasks_of(service.id).filter(is_newest).filter_map(move |task| {
        let is_serving = task.status.is_serving() && !is_job;
        let has_recovered = is_serving && !service.is_new && !task.status.is_crash_looping(snapshot.now);

        let trouble = match task.status.state {
            TaskState::Complete | TaskState::Orphaned => return None,
            _ if (has_failed(task) || task.failed_attempts > 0) && !has_recovered => Trouble::Failed,
            _ if is_serving => return None,
            _ if task.node.is_none() => Trouble::Unplaced,
            TaskState::Ready => Trouble::Held,
            _ => Trouble::Starting,
        };
        Some(Suspect { trouble, service, task })
    })
}

/// Returns the task that `task` replaces if that one has failed, and `task` has not yet.
fn last_failed_attempt<'a>(snapshot: &'a Snapshot, task: &'a Task) -> &'a Task {
    let is_attempt = |other: &&Task| other.spec_version == task.spec_version && has_failed(other);
    let earlier = snapshot.tasks_in_slot(task).filter(is_attempt).max_by_key(|other| other.meta.created_at);
    earlier.filter(|_| task.failed_attempts > 0 && !has_failed(task)).unwrap_or(task)
}

/// Says why a task has failed, or what it is waiting for.
fn describe(snapshot: &Snapshot, task: &Task) -> String {
    let status = &task.status;
    if let Some(reason) = status.error.as_deref().or(snapshot.waiting(task.id)) {
        return reason.to_owned();
    }

    match &status.container {
        _ if let Some(member) = group::problem(task) => format!("its {member}"),
        Some(container) if container.oom_killed => OUT_OF_MEMORY.into(),
        Some(container) if container.health == Health::Unhealthy => UNHEALTHY.into(),
        Some(container) if let Some(code) = container.exit_code => format!("it exited with code {code}"),
        _ if status.has_detail() => status.message.clone(),
        Some(container) if container.health == Health::Starting => "its health check has not passed yet".into(),
        _ => format!("its task is {}", status.state),
    }
}
