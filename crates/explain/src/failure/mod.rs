//! The account of a failed release, which a deployment, `orca why`, the alerts and the dashboard all give.
//!
//! - `blame`: finds the service and the task that have failed. Pure.
//! - `wording`: reads the reasons that the managers store. Pure.
//! - `running`: lists what the services of the stack run now. Pure.
//! - `releases`: adds what only the history of the stack knows. Pure.
//! - `text`: renders a report. Pure.
//! - `fetch`: reads that history, and the output of the task.

mod blame;
mod fetch;
mod releases;
mod running;
#[cfg(test)]
mod tests;
mod text;
mod wording;

use docker_types::convert::human;
use model::{Service, Task, TaskId};
use serde::Serialize;

use crate::snapshot::Snapshot;
use blame::Blame;
pub use running::RunningService;
pub use wording::plain;

const READ_LOG: &str = "read the whole log";

/// Why a release has failed, what it has left, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FailureReport {
    pub stack: Option<String>,
    /// The name of the service that has failed.
    pub service: String,
    /// A clause without task IDs, such as `service shop_web failed: it exited with code 1`.
    pub cause: String,
    /// The task whose output explains the failure.
    pub task: Option<TaskId>,
    pub output: FailureOutput,
    /// The services of the stack, beginning with the one that has failed.
    pub services: Vec<RunningService>,
    /// Sentences about likely fixes, and about what a rollback has not undone.
    pub notes: Vec<String>,
    /// What `next_command` is for, such as `return to release 1`.
    pub next_step: String,
    pub next_command: String,
}

/// What the failed task has printed. It has no control characters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FailureOutput {
    /// The last line from its health check, if that fails.
    pub health_check: Option<String>,
    /// The last lines of its log, oldest first.
    pub log: Vec<String>,
}

/// Returns whether `service` was only rolled back with its release, and another one has the report.
pub(crate) fn is_bystander(snapshot: &Snapshot, service: &Service) -> bool {
    let reason = service.update.as_ref().and_then(|update| update.reason.as_deref());
    let blame = service.spec.owning_stack().zip(reason).and_then(|(stack, it)| Blame::of_release(snapshot, stack, it));
    blame.and_then(|blame| blame.service).is_some_and(|cause| cause.id != service.id && cause.update.is_some())
}

impl FailureReport {
    /// Reports the failure of the latest release or update, if `service` itself has caused it.
    pub fn of_service(snapshot: &Snapshot, service: &Service) -> Option<Self> {
        let blame = Blame::of_service(snapshot, service).filter(|blame| blame.name == service.spec.name)?;
        Some(Self::new(snapshot, service.spec.owning_stack(), blame))
    }

    /// Reports the `failure` that the managers have recorded for a release of `stack`.
    pub fn of_release(snapshot: &Snapshot, stack: &str, failure: &str) -> Option<Self> {
        Some(Self::new(snapshot, Some(stack), Blame::of_release(snapshot, stack, failure)?))
    }

    /// Reports a failed task of `stack`, for a release on which the managers have no verdict yet.
    pub fn of_failed_task(snapshot: &Snapshot, stack: &str) -> Option<Self> {
        Some(Self::new(snapshot, Some(stack), Blame::of_failed_task(snapshot, stack)?))
    }

    /// Reports what `stack` is waiting for.
    pub fn of_wait(snapshot: &Snapshot, stack: &str) -> Option<Self> {
        Some(Self::new(snapshot, Some(stack), Blame::of_wait(snapshot, stack)?))
    }

    /// Inserts global `flags`, such as `--context prod`, into the next command.
    pub fn select_daemon(&mut self, flags: &[String]) {
        let flags = String::from_iter(flags.iter().map(|flag| model::shell::quote(flag) + " "));
        self.next_command = self.next_command.replacen(' ', &format!(" {flags}"), 1);
    }

    fn new(snapshot: &Snapshot, stack: Option<&str>, blame: Blame<'_>) -> Self {
        let (cause, health_check) = wording::split_health_check(&plain(&blame.cause));
        let (next_step, next_command) = next_step(&blame, stack);

        let mut services = match stack {
            Some(stack) => Vec::from_iter(snapshot.services_of_stack(stack).filter(|service| !service.removing)),
            None => Vec::from_iter(blame.service),
        };
        services.sort_by_cached_key(|service| (service.spec.name != blame.name, service.spec.name.clone()));

        Self {
            stack: stack.map(str::to_owned),
            task: blame.task.map(|task| task.id),
            output: FailureOutput { health_check, log: Vec::new() },
            services: running::list(snapshot, &services),
            notes: hint(&cause, blame.task).into_iter().chain(running::stuck_rollbacks(&services)).collect(),
            next_step: next_step.to_owned(),
            next_command,
            service: blame.name,
            cause,
        }
    }
}

/// Chooses the one command to run next. Returns its purpose, and the command.
fn next_step(blame: &Blame<'_>, stack: Option<&str>) -> (&'static str, String) {
    let name = &blame.name;
    let started = blame.task.filter(|task| fetch::logged_container(task).is_some());

    match (blame.service, started, stack) {
        (Some(service), ..) if service.is_paused() && service.has_new_target() && !service.is_new => {
            ("abandon the update", format!("orca service rollback {name}"))
        }
        (_, Some(task), _) => (READ_LOG, format!("orca service logs {:.12}", task.id)),
        (_, _, Some(stack)) if blame.task.is_none() => ("see what has changed", format!("orca stack history {stack}")),
        _ => list_tasks(name),
    }
}

fn list_tasks(service: &str) -> (&'static str, String) {
    ("see its tasks", format!("orca service ps --no-trunc {service}"))
}

/// Names the setting that usually needs a change, if the cause does not.
fn hint(cause: &str, task: Option<&Task>) -> Option<String> {
    if cause.contains(crate::health::NOT_LISTENING) {
        return Some(
            "Routes and `ports` must name the container's port, and the server must not bind only localhost.".into(),
        );
    }

    if cause.ends_with("exited with code 139") {
        return Some("That code means a segmentation fault.".into());
    }

    let limit = task?.spec.container.resources.limits.memory;
    cause.ends_with(wording::OUT_OF_MEMORY).then(|| match limit {
        Some(limit) => format!("Its memory limit is {} (deploy.resources.limits.memory).", human::binary_size(limit)),
        None => "It has no memory limit, so its node ran out of memory.".into(),
    })
}
