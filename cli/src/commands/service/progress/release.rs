//! Takes the result of a stack's deployment from its release. The managers decide it, and do any rollback.

use std::time::Duration;

use api::client::Connection;
use api::control::{GetReleaseRequest, ReleaseSummary};
use api::types::ReleaseStatus;
use client::projects::ProjectState;
use model::{Release, Service, ServiceSpec, Task, TaskState, UpdateState};

use super::StackChange;
use super::canary::awaits_promotion;
use super::convergence::job_exit_code;
use super::task::Convergence;
use crate::commands::service::wait::WaitError;
use crate::error::Result;

/// How long the services and their release may disagree, because they are watched separately.
const LAG: Duration = Duration::from_secs(2);
/// How long after a progress deadline the managers may take to decide, which includes their check of the storage.
const VERDICT_DELAY: Duration = Duration::from_secs(60);
/// How long the report on a failed release waits for tasks that [are restarting](is_restarting).
pub const RESTART_WAIT: Duration = Duration::from_secs(30);

/// The release that a command waits for. All times are measured from the start of the wait.
#[derive(Debug)]
pub struct ReleaseWait {
    summary: ReleaseSummary,
    /// The last earlier release that has succeeded.
    last_good: Option<u64>,
    /// Since when only the services, or only the release, have shown a failure.
    disagrees_since: Option<Duration>,
    /// Whether the failure of the release has ended the wait.
    has_failed: bool,
}

impl ReleaseWait {
    /// Reads the release of `change`. Returns `None` if it has none.
    pub async fn start(client: &Connection, change: StackChange<'_>) -> Result<Option<Self>> {
        let StackChange { stack, release: number, .. } = change;
        if number == 0 {
            return Ok(None);
        }

        let releases = client::releases::list(client, stack).await?;
        let good = releases.iter().rfind(|it| it.number < number && it.status() == ReleaseStatus::Succeeded);
        let last_good = good.map(|release| release.number);

        let unknown = ReleaseSummary { stack: stack.to_owned(), number, ..ReleaseSummary::default() };
        let summary = releases.into_iter().find(|it| it.number == number).unwrap_or(unknown);
        Ok(Some(Self { summary, last_good, disagrees_since: None, has_failed: false }))
    }

    pub fn is_running(&self) -> bool {
        self.summary.status() == ReleaseStatus::Running
    }

    pub fn with_verdict(self, summary: ReleaseSummary) -> Self {
        Self { summary, disagrees_since: None, ..self }
    }

    /// Returns whether the command must wait for the services to return, and then [report](Self::report).
    pub fn needs_report(&self) -> bool {
        self.has_failed
    }

    /// Combines the status of the services in `view` with that of the release.
    pub fn judge(&mut self, services: Convergence, view: &ProjectState, now: Duration) -> Convergence {
        let is_first = self.last_good.is_none();
        match (self.summary.status(), services) {
            (ReleaseStatus::Succeeded, services) => services,
            (ReleaseStatus::Replaced, _) => Convergence::failed(format!(
                "{} was replaced by another change before it had succeeded; see `orca stack history {}`",
                self.name(),
                self.summary.stack
            )),

            // A first release is not rolled back, so report the task's failure, with the exit code of a migration.
            (ReleaseStatus::Running | ReleaseStatus::Paused, Convergence::Failed(error)) if is_first => {
                let specs = Vec::from_iter(view.services.iter().map(|service| service.spec.clone()));
                Convergence::Failed(match (error, failed_job_code(&specs, view)) {
                    (WaitError::Failed(reason), Some(code)) => WaitError::JobFailed(reason, code),
                    (error, _) => error,
                })
            }
            (ReleaseStatus::Paused, _) if is_first && now < self.deadline(now, LAG) => {
                Convergence::Pending(Some(self.deadline(now, LAG)))
            }
            (ReleaseStatus::Paused | ReleaseStatus::RolledBack, _) => {
                self.has_failed = true;
                Convergence::failed(self.summary.failure.clone())
            }

            // The wait must also end if the failure is not one of the release, such as that of an unchanged service.
            (ReleaseStatus::Running, Convergence::Failed(error)) => {
                let deadlines = view.services.iter().map(|service| service.active_config().progress_deadline);
                let patience = match error {
                    WaitError::CanaryFailed(..) => LAG,
                    _ => deadlines.max().unwrap_or_default().saturating_add(VERDICT_DELAY),
                };

                let deadline = self.deadline(now, patience);
                if now < deadline { Convergence::Pending(Some(deadline)) } else { Convergence::Failed(error) }
            }
            (ReleaseStatus::Running, services) => {
                self.disagrees_since = None;
                let needs_user = view.services.iter().any(|service| awaits_promotion(view, service));
                if services == Convergence::Converged && !needs_user { Convergence::Pending(None) } else { services }
            }
        }
    }

    fn deadline(&mut self, now: Duration, patience: Duration) -> Duration {
        self.disagrees_since.get_or_insert(now).saturating_add(patience)
    }

    fn name(&self) -> String {
        format!("release {} of stack {}", self.summary.number, self.summary.stack)
    }

    /// Returns the error for the failed release, with its exit code. `view` holds the whole stack.
    pub async fn report(&self, client: &Connection, view: &ProjectState) -> WaitError {
        // The failure matters more than the exit code of a job.
        let request = GetReleaseRequest { stack: self.summary.stack.clone(), number: self.summary.number };
        let reply = client.control.clone().get_release(request).await;
        let release = reply.ok().and_then(|reply| Release::try_from(reply.into_inner()).ok());

        let is_stuck =
            |service: &Service| service.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackPaused);
        let is_undone = self.summary.status() == ReleaseStatus::RolledBack && !view.services.iter().any(is_stuck);
        let message = format!("{} failed: {}", self.name(), self.summary.failure);

        match failed_job_code(&release.unwrap_or_default().services, view) {
            Some(code) => WaitError::JobFailed(message, code),
            None if is_undone => WaitError::RolledBack(message, None),
            None => WaitError::Failed(message),
        }
    }
}

/// Returns the exit code with which a job or migration among `specs` has failed.
fn failed_job_code(specs: &[ServiceSpec], view: &ProjectState) -> Option<u8> {
    let is_job = |service: &&Service| {
        let spec = specs.iter().find(|spec| spec.name == service.spec.name && spec.schedule.is_none());
        spec.is_some_and(|spec| spec.mode.is_job() || spec.is_awaited(specs.iter()))
    };
    let has_failed = |task: &&Task| {
        let has_ended = task.status.state.is_terminal() || task.status.restart_count() > 0;
        task.is_live() && has_ended && task.status.state != TaskState::Complete
    };

    let mut jobs = view.services.iter().filter(is_job);
    jobs.find_map(|job| {
        view.tasks_of(job).into_iter().filter(|task| task.spec_version == job.spec_version).find(has_failed)
    })
    .map(job_exit_code)
}

/// Returns whether a service that has been rolled back has a task on its first start. A rollback does not wait for one
/// that had replaced the failed task already.
pub fn is_restarting(view: &ProjectState) -> bool {
    let has_returned = |it: &&Service| it.update.as_ref().is_some_and(|it| it.state == UpdateState::RollbackCompleted);
    let is_starting = |task: &Task| {
        let is_first_start = task.status.restart_count() == 0 && !task.status.state.is_terminal();
        task.is_live() && task.node.is_some() && is_first_start && !task.status.is_serving()
    };
    view.services.iter().filter(has_returned).any(|service| view.service_tasks(service.id).iter().any(is_starting))
}

/// Returns whether the managers are still rolling the service back.
pub fn is_returning(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    state == Some(UpdateState::RollbackStarted) && !service.removing && !service.retiring
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(status: ReleaseStatus, last_good: Option<u64>) -> ReleaseWait {
        let summary = ReleaseSummary {
            stack: "shop".into(),
            number: 3,
            status: status.into(),
            failure: "web crashed".into(),
            ..ReleaseSummary::default()
        };
        ReleaseWait { summary, last_good, disagrees_since: None, has_failed: false }
    }

    #[test]
    fn only_the_release_ends_the_wait_if_there_is_an_earlier_one() {
        use ReleaseStatus::{Paused, Replaced, RolledBack, Running, Succeeded};
        let failed = || Convergence::failed("web.1 crashed".into());

        for (status, last_good, services, expected) in [
            (Running, Some(2), Convergence::Converged, '?'),
            (Running, Some(2), failed(), '?'),
            (Running, None, failed(), '-'),
            (Succeeded, Some(2), Convergence::Pending(None), '?'),
            (Succeeded, Some(2), Convergence::Converged, '+'),
            (RolledBack, Some(2), Convergence::Converged, '-'),
            (Paused, Some(2), Convergence::Pending(None), '-'),
            (Replaced, Some(2), Convergence::Converged, '-'),
        ] {
            let found = match release(status, last_good).judge(services, &ProjectState::default(), Duration::ZERO) {
                Convergence::Pending(_) => '?',
                Convergence::Converged => '+',
                Convergence::Failed(_) => '-',
            };
            assert_eq!(found, expected, "{status:?} {last_good:?}");
        }
    }
}
