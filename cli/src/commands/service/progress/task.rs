//! Tracks the progress of a single task while a command waits for it. Pure.

use std::time::Duration;

use model::{ContainerPhase, Health, RestartCondition, Task, TaskState, Timestamp};

use crate::commands::service::wait::WaitError;

/// How long a task without a health check must run before it counts as converged. The delay detects containers that
/// exit immediately.
const MIN_UPTIME: Duration = Duration::from_secs(1);

/// The number of consecutive exits after which a task is considered to be in a crash loop.
const MAX_EXITS: u32 = 5;

/// How long a crash loop is tolerated, at least, before the wait fails. A task may crash only because its dependencies
/// start slightly later than it does.
const CRASH_LOOP_GRACE: Duration = Duration::from_secs(60);

/// The criteria and context for evaluating a task.
#[derive(Debug, Clone, Copy)]
pub struct TaskCriteria<'a> {
    /// Whether the task is expected to run to completion. Its health is then ignored.
    pub runs_to_completion: bool,
    /// The update's monitoring period. A task fails the wait if it keeps failing for this long, and has recovered once
    /// it serves for this long after a failure.
    pub monitor: Duration,
    /// How long a running task with routes may take to serve.
    pub progress_deadline: Duration,
    /// Whether a task that restarts also has until the progress deadline.
    pub tolerate_restarts: bool,
    /// The time at which the managers finished monitoring the service's last update. A task created earlier that has
    /// never restarted needs no further monitoring.
    pub monitored_until: Timestamp,
    /// The reason why the task cannot start without intervention, if any.
    pub blocked_reason: Option<&'a str>,
}

/// The observed history of a task. Times are relative to the start of the wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskProgress {
    /// The total restart count of the task's container.
    restarts: u32,
    /// The number of consecutive exits.
    exits: u32,
    /// Whether the health check has failed and not passed since. The container may have been restarted because of that
    /// failure.
    unhealthy: bool,
    /// The time at which the task started failing.
    failing_since: Option<Duration>,
    /// The time since which the task has been serving without interruption.
    serving_since: Option<Duration>,
}

impl TaskProgress {
    /// Starts tracking a task. Restarts that happened earlier are not counted as exits.
    pub fn new(task: &Task) -> Self {
        Self { restarts: restarts(task), ..Self::default() }
    }

    /// Records the current state of the task and returns whether it has converged.
    pub fn observe(&mut self, task: &Task, criteria: &TaskCriteria<'_>, now: Duration) -> Convergence {
        let new = restarts(task).saturating_sub(self.restarts);
        self.restarts = restarts(task);
        if new > 0 {
            self.exits += new;
            self.serving_since = None;
        }

        let status = &task.status;
        match status.state {
            TaskState::Rejected | TaskState::Failed => {
                return Convergence::failed(format!("{}: {}", task.name, exit_reason(task)));
            }
            TaskState::Complete => return Convergence::Converged,
            // A Compose container that a user has stopped counts as converged.
            TaskState::Ready | TaskState::Starting | TaskState::Running if task.intent.stopped => {
                return Convergence::Converged;
            }
            TaskState::Shutdown if task.desired == TaskState::Running && !is_always_replaced(task) => {
                return Convergence::failed(format!("{}: its container was stopped or removed", task.name));
            }
            _ => {}
        }

        match status.container.as_ref().map(|container| (container.phase, container.health)) {
            Some((ContainerPhase::Running, Health::Unhealthy)) => self.unhealthy = true,
            Some((_, Health::Healthy)) => self.unhealthy = false,
            _ => {}
        }

        let problem = self.problem(task, criteria);
        self.failing_since = if problem.is_some() || self.exits > 0 { self.failing_since.or(Some(now)) } else { None };
        if status.is_serving() {
            return self.observe_serving(task, criteria, now);
        }

        self.serving_since = None;
        let Some((timeout, why)) = problem else { return Convergence::Pending(None) };
        let until = self.failing_since.unwrap_or(now) + timeout;
        if until > now {
            Convergence::Pending(Some(until))
        } else {
            Convergence::failed(format!("{}: {why}", task.name))
        }
    }

    /// Evaluates a task that is serving. It has converged once its health check passes or it has run for long enough.
    fn observe_serving(&mut self, task: &Task, criteria: &TaskCriteria<'_>, now: Duration) -> Convergence {
        let since = *self.serving_since.get_or_insert(now);
        let until = since + if self.failing_since.is_some() { criteria.monitor } else { MIN_UPTIME };
        let is_healthy = task.status.container.as_ref().is_some_and(|container| container.health == Health::Healthy);
        let already_monitored = self.restarts == 0 && task.meta.created_at < criteria.monitored_until;
        if until > now && !is_healthy && !already_monitored {
            return Convergence::Pending(Some(until));
        }

        // Do not reset the exit count of a task that runs to completion, because such a task succeeds only by
        // completing.
        if !criteria.runs_to_completion {
            (self.exits, self.failing_since) = (0, None);
        }
        Convergence::Converged
    }

    /// Returns the task's current problem, if any: how long the problem may last before the wait fails, and its
    /// description.
    fn problem(&self, task: &Task, criteria: &TaskCriteria<'_>) -> Option<(Duration, String)> {
        if let Some(why) = criteria.blocked_reason {
            return Some((criteria.monitor, format!("cannot start: {why}")));
        }
        if criteria.tolerate_restarts && !criteria.runs_to_completion && (self.unhealthy || self.exits > 0) {
            let deadline = criteria.progress_deadline;
            let reason = if self.unhealthy { "its health check fails".into() } else { exit_reason(task) };
            return Some((deadline, format!("does not serve after {deadline:?}: {reason}")));
        }
        if self.unhealthy && !criteria.runs_to_completion {
            return Some((criteria.monitor, "its health check fails".into()));
        }

        let is_starting = task.status.container.as_ref().is_some_and(|container| container.health == Health::Starting);
        let is_unready = task.status.container.as_ref().is_some_and(|container| container.health == Health::Unready);
        if (is_unready || is_starting && !task.spec.required_ports.is_empty()) && self.exits < MAX_EXITS {
            let deadline = criteria.progress_deadline;
            return Some((deadline, format!("does not serve after {deadline:?}: {}", task.status.message)));
        }

        let message =
            format!("{}, {} times in a row; the container is still being restarted", exit_reason(task), self.exits);
        // If a run-to-completion task has a restart limit, the managers mark it as failed after the last attempt.
        let has_restart_limit =
            criteria.runs_to_completion && !task.spec.container.restart.may_restart_forever(self.restarts);
        (self.exits >= MAX_EXITS && !has_restart_limit).then(|| (CRASH_LOOP_GRACE.max(criteria.monitor), message))
    }
}

fn is_always_replaced(task: &Task) -> bool {
    let policy = &task.spec.container.restart;
    matches!(policy.condition, RestartCondition::Always | RestartCondition::UnlessStopped)
        && policy.max_attempts.is_none()
}

fn restarts(task: &Task) -> u32 {
    task.status.restart_count()
}

/// Returns the reason why the last run of the task ended.
fn exit_reason(task: &Task) -> String {
    let code = task.status.container.as_ref().and_then(|container| container.exit_code);
    let member = || explain::group::problem(task).filter(|_| code.is_none());
    task.status.error.as_deref().map(str::to_owned).or_else(member).unwrap_or_else(|| match code {
        Some(_) if task.status.containers().any(|it| it.oom_killed) => {
            "it ran out of memory and was killed (OOM)".into()
        }
        Some(code) => format!("container exited with code {code}"),
        None => "task failed".into(),
    })
}

/// The convergence status of a task or a set of services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Convergence {
    /// Every task is in its desired state.
    Converged,
    /// Not converged yet. If set, the value is the time since the start of the wait at which to evaluate again, even if
    /// the state has not changed.
    Pending(Option<Duration>),
    /// The services will not converge without intervention.
    Failed(WaitError),
}

impl Convergence {
    /// Returns a failed status with the given reason.
    pub fn failed(reason: String) -> Self {
        Self::Failed(WaitError::Failed(reason))
    }

    /// Combines two statuses and returns the more severe one.
    pub(super) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Pending(one), Self::Pending(other)) => Self::Pending(one.into_iter().chain(other).min()),
            (one, other) if other.severity() > one.severity() => other,
            (one, _) => one,
        }
    }

    fn severity(&self) -> u8 {
        match self {
            Self::Converged => 0,
            Self::Pending(_) => 1,
            // A failed job is the most severe status, because it explains why the services that depend on the job do
            // not start.
            Self::Failed(WaitError::JobFailed(..)) => 3,
            Self::Failed(_) => 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::service::progress::convergence::tests::task;

    const CRITERIA: TaskCriteria<'_> = TaskCriteria {
        runs_to_completion: false,
        monitor: Duration::from_secs(5),
        progress_deadline: Duration::from_secs(600),
        tolerate_restarts: false,
        monitored_until: Timestamp::NEVER,
        blocked_reason: None,
    };

    /// Returns a task whose container has the given phase, health and restart count.
    fn task_in(phase: ContainerPhase, health: Health, restart_count: u32) -> Task {
        let mut task = task(1, TaskState::Running, Some(3));
        let container = task.status.container.take().unwrap();
        task.status.container = Some(model::ContainerStatus { phase, health, restart_count, ..container });
        task
    }

    /// Evaluates each `(seconds, task)` observation in order, and returns the results separated by spaces. A result is
    /// `+` if converged and `-` if failed. A pending result is its deadline in seconds, or `?` if it has none.
    fn evaluate(criteria: TaskCriteria<'_>, observations: &[(u64, Task)]) -> String {
        let mut progress = TaskProgress::new(&observations[0].1);
        let results =
            observations.iter().map(|(at, task)| match progress.observe(task, &criteria, Duration::from_secs(*at)) {
                Convergence::Converged => "+".into(),
                Convergence::Pending(until) => until.map_or("?".into(), |until| until.as_secs().to_string()),
                Convergence::Failed(_) => "-".into(),
            });
        results.collect::<Vec<String>>().join(" ")
    }

    #[test]
    fn routed_task_that_never_listens_fails_at_the_progress_deadline() {
        let mut task = task_in(ContainerPhase::Running, Health::Starting, 0);
        std::sync::Arc::make_mut(&mut task.spec).required_ports = [80].into();
        assert_eq!(evaluate(CRITERIA, &[(0, task.clone()), (600, task)]), "600 -");
    }

    #[test]
    fn serving_task_converges_and_persistently_failing_task_fails() {
        use ContainerPhase::{Restarting, Running};
        use Health::{Healthy, None as Unchecked, Starting, Unhealthy};
        let run = |health| task_in(Running, health, 0);
        let ended = |count| task_in(Restarting, Unchecked, count);
        let again = |count| task_in(Running, Unchecked, count);

        for (case, observations, results) in [
            ("a passing health check converges immediately", vec![(0, run(Starting)), (9, run(Healthy))], "? +"),
            (
                "without a health check, converges after one second",
                vec![(0, run(Unchecked)), (1, run(Unchecked))],
                "1 +",
            ),
            (
                "unhealthy, then healthy again",
                vec![(0, run(Unhealthy)), (4, run(Healthy)), (8, run(Unhealthy))],
                "5 + 13",
            ),
            ("permanently unhealthy", vec![(2, run(Unhealthy)), (6, run(Unhealthy)), (7, run(Unhealthy))], "7 7 -"),
            (
                "unhealthy, then restarted",
                vec![
                    (0, run(Unhealthy)),
                    (2, ended(1)),
                    (3, task_in(Running, Starting, 1)),
                    (5, task_in(Running, Starting, 1)),
                ],
                "5 5 5 -",
            ),
            (
                "must run for longer after an exit",
                vec![(0, run(Unchecked)), (0, ended(1)), (1, again(1)), (2, again(1)), (6, again(1))],
                "1 ? 6 6 +",
            ),
            (
                "restarted between two observations",
                vec![(0, run(Unchecked)), (1, again(1)), (5, again(2)), (10, again(2))],
                "1 6 10 +",
            ),
            (
                "crash loop whose dependency never starts",
                vec![(0, run(Unchecked)), (1, ended(1)), (9, ended(5)), (60, ended(8)), (61, ended(8))],
                "1 ? 61 61 -",
            ),
            ("restarts before the wait are ignored", vec![(0, ended(40)), (1, again(40)), (2, again(40))], "? 2 +"),
        ] {
            assert_eq!(evaluate(CRITERIA, &observations), results, "{case}");
        }
    }

    #[test]
    fn tolerated_restarts_fail_only_at_the_progress_deadline() {
        let criteria = TaskCriteria { tolerate_restarts: true, ..CRITERIA };
        let unhealthy = task_in(ContainerPhase::Running, Health::Unhealthy, 0);
        let ended = |count| task_in(ContainerPhase::Restarting, Health::None, count);
        assert_eq!(evaluate(criteria, &[(0, unhealthy), (90, ended(9)), (600, ended(20))]), "600 600 -");
    }

    #[test]
    fn job_task_ignores_health_but_fails_on_crash_loop() {
        let criteria = TaskCriteria { runs_to_completion: true, ..CRITERIA };
        let unhealthy = || task_in(ContainerPhase::Running, Health::Unhealthy, 0);
        assert_eq!(evaluate(criteria, &[(0, unhealthy()), (90, unhealthy())]), "? ?");
        let run = |count| task_in(ContainerPhase::Running, Health::None, count);
        let ended = |count| task_in(ContainerPhase::Restarting, Health::None, count);
        let observations = [(0, run(0)), (20, ended(1)), (40, run(1)), (79, run(4)), (80, ended(5))];
        assert_eq!(evaluate(criteria, &observations), "1 ? 45 84 -");

        let bounded = |count| {
            let mut task = ended(count);
            std::sync::Arc::make_mut(&mut task.spec).container.restart.max_attempts = Some(8);
            task
        };

        let observations = [(0, bounded(0)), (20, bounded(5)), (90, bounded(8)), (91, bounded(9))];
        assert_eq!(
            evaluate(criteria, &observations),
            "? ? ? -",
            "waits for the last attempt, unless a restart window resets the count"
        );
    }

    #[test]
    fn task_already_monitored_during_update_converges_immediately() {
        let criteria = TaskCriteria { monitored_until: Timestamp(i64::MAX), ..CRITERIA };
        let run = |count| task_in(ContainerPhase::Running, Health::None, count);
        assert_eq!(evaluate(criteria, &[(0, run(0))]), "+");
        assert_eq!(evaluate(criteria, &[(0, run(2))]), "1", "the time of the last exit is unknown");
    }

    #[test]
    fn blocked_task_fails_after_monitor_period() {
        let criteria = TaskCriteria { blocked_reason: Some("db is unhealthy"), ..CRITERIA };
        let waits = || task(1, TaskState::Ready, None);
        assert_eq!(evaluate(criteria, &[(0, waits()), (5, waits())]), "5 -");
        let mut stopped = waits();
        stopped.intent.stopped = true;
        assert_eq!(evaluate(CRITERIA, &[(0, stopped)]), "+", "a task stopped by the user counts as converged");
    }
}
