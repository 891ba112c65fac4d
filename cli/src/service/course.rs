//! Tracks the progress of a single task while a command waits for it. Pure.

use std::time::Duration;

use model::{ContainerPhase, Health, Task, TaskState, Timestamp};

use super::verdict::Verdict;

/// How long a task without a health check must run, so that an immediate exit is detected.
const STABLE: Duration = Duration::from_secs(1);
/// The number of consecutive exits after which a task is considered to be in a crash loop.
const ENDS: u32 = 5;
/// Minimum time before a crash loop counts as a failure, because the task's dependencies may start slightly later than
/// the task.
const LATE: Duration = Duration::from_secs(60);

/// The criteria and context for evaluating a task.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// Whether the task is expected to run to completion. Its health is then ignored.
    pub ends: bool,
    /// How long a task may be failing, and how long it must serve after a failure to count as recovered.
    pub monitor: Duration,
    /// The time until which the managers monitored the service's tasks themselves.
    pub watched: Timestamp,
    /// The reason why the task cannot start without intervention, if any.
    pub hopeless: Option<&'a str>,
}

/// The observed history of a task. Times are relative to the start of the wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Course {
    /// The total restart count of the task's container.
    restarts: u32,
    /// The number of consecutive exits.
    ends: u32,
    /// Whether the health check has failed and not passed since. The container may have been restarted because of that
    /// failure.
    sick: bool,
    /// The time at which the task started failing.
    ails: Option<Duration>,
    /// The time since which the task has been serving without interruption.
    serves: Option<Duration>,
}

impl Course {
    /// Starts tracking a task. Restarts that happened earlier are not counted as exits.
    pub fn begin(task: &Task) -> Self {
        Self { restarts: restarts(task), ..Self::default() }
    }

    /// Records the current state of the task and returns whether it has converged.
    pub fn look(&mut self, task: &Task, asked: &Asked<'_>, now: Duration) -> Verdict {
        let new = restarts(task).saturating_sub(self.restarts);
        if new > 0 {
            self.restarts += new;
            self.ends += new;
            self.serves = None;
        }
        let status = &task.status;
        match status.state {
            TaskState::Rejected | TaskState::Failed => return Verdict::failed(format!("{}: {}", task.name, why(task))),
            TaskState::Complete => return Verdict::Reached,
            // A task that a user has stopped counts as converged.
            state if task.intent.stopped && state >= TaskState::Ready => return Verdict::Reached,
            _ => {}
        }
        match status.container.as_ref().map(|container| (container.phase, container.health)) {
            Some((ContainerPhase::Running, Health::Unhealthy)) => self.sick = true,
            Some((_, Health::Healthy)) => self.sick = false,
            _ => {}
        }
        let trouble = self.trouble(task, asked);
        self.ails = if trouble.is_some() || self.ends > 0 { self.ails.or(Some(now)) } else { None };
        if status.serves() {
            return self.serve(task, asked, now);
        }
        self.serves = None;
        let Some((patience, why)) = trouble else { return Verdict::Pending(None) };
        let until = self.ails.unwrap_or(now) + patience;
        if until > now { Verdict::Pending(Some(until)) } else { Verdict::failed(format!("{}: {why}", task.name)) }
    }

    /// Evaluates a task that is serving. It has converged once its health check passes or it has run for long enough.
    fn serve(&mut self, task: &Task, asked: &Asked<'_>, now: Duration) -> Verdict {
        let since = *self.serves.get_or_insert(now);
        let until = since + if self.ails.is_some() { asked.monitor } else { STABLE };
        let is_healthy = task.status.container.as_ref().is_some_and(|container| container.health == Health::Healthy);
        let is_known = self.restarts == 0 && task.meta.created_at < asked.watched;
        if until > now && !is_healthy && !is_known {
            return Verdict::Pending(Some(until));
        }
        // A task that runs to completion keeps its exit count, because only completing counts as success.
        if !asked.ends {
            (self.ends, self.ails) = (0, None);
        }
        Verdict::Reached
    }

    /// Returns how long the task's current problem may last before the wait fails, and a description of the problem.
    fn trouble(&self, task: &Task, asked: &Asked<'_>) -> Option<(Duration, String)> {
        if let Some(why) = asked.hopeless {
            return Some((asked.monitor, format!("cannot start: {why}")));
        }
        if self.sick && !asked.ends {
            return Some((asked.monitor, "its health check fails".into()));
        }
        let words = format!("{}, {} times in a row; the container is still being restarted", why(task), self.ends);
        // If a run-to-completion task has a restart limit, the managers mark it as failed after the last attempt.
        let has_last = asked.ends && !task.spec.container.restart.is_endless(self.restarts);
        (self.ends >= ENDS && !has_last).then(|| (LATE.max(asked.monitor), words))
    }
}

fn restarts(task: &Task) -> u32 {
    task.status.container.as_ref().map_or(0, |container| container.restart_count)
}

/// Returns the reason why the last run of the task ended.
fn why(task: &Task) -> String {
    let code = task.status.container.as_ref().and_then(|container| container.exit_code);
    task.status.error.clone().unwrap_or_else(|| match code {
        Some(code) => format!("container exited with code {code}"),
        None => "task failed".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::verdict::tests::task;
    use super::*;

    const ASKED: Asked<'_> =
        Asked { ends: false, monitor: Duration::from_secs(5), watched: Timestamp::NEVER, hopeless: None };

    /// Returns a task whose container has the given phase, health and restart count.
    fn at(phase: ContainerPhase, health: Health, restart_count: u32) -> Task {
        let mut task = task(1, TaskState::Running, Some(3));
        let container = task.status.container.take().unwrap();
        task.status.container = Some(model::ContainerStatus { phase, health, restart_count, ..container });
        task
    }

    /// Feeds the observations to a tracker and returns one token per result: `+` for converged, `-` for failed, and for
    /// pending the deadline in seconds or `?`.
    fn course(asked: Asked<'_>, looks: &[(u64, Task)]) -> String {
        let mut course = Course::begin(&looks[0].1);
        let said = looks.iter().map(|(at, task)| match course.look(task, &asked, Duration::from_secs(*at)) {
            Verdict::Reached => "+".into(),
            Verdict::Pending(until) => until.map_or("?".into(), |until| until.as_secs().to_string()),
            Verdict::Over(_) => "-".into(),
        });
        said.collect::<Vec<String>>().join(" ")
    }

    #[test]
    fn who_serves_has_come_to_it_and_who_ails_for_long_will_not() {
        use ContainerPhase::{Restarting, Running};
        use Health::{Healthy, None as Unchecked, Starting, Unhealthy};
        let run = |health| at(Running, health, 0);
        let ended = |count| at(Restarting, Unchecked, count);
        let again = |count| at(Running, Unchecked, count);
        for (what, looks, said) in [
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
                vec![(0, run(Unhealthy)), (2, ended(1)), (3, at(Running, Starting, 1)), (5, at(Running, Starting, 1))],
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
            assert_eq!(course(ASKED, &looks), said, "{what}");
        }
    }

    #[test]
    fn who_is_to_end_may_be_sick_and_may_not_fail_for_ever() {
        let asked = Asked { ends: true, ..ASKED };
        let sick = || at(ContainerPhase::Running, Health::Unhealthy, 0);
        assert_eq!(course(asked, &[(0, sick()), (90, sick())]), "? ?");
        let run = |count| at(ContainerPhase::Running, Health::None, count);
        let ended = |count| at(ContainerPhase::Restarting, Health::None, count);
        let looks = [(0, run(0)), (20, ended(1)), (40, run(1)), (79, run(4)), (80, ended(5))];
        assert_eq!(course(asked, &looks), "1 ? 45 84 -");
        let bounded = |count| {
            let mut task = ended(count);
            std::sync::Arc::make_mut(&mut task.spec).container.restart.max_attempts = Some(8);
            task
        };
        let looks = [(0, bounded(0)), (20, bounded(5)), (90, bounded(8)), (91, bounded(9))];
        assert_eq!(
            course(asked, &looks),
            "? ? ? -",
            "waits for the last attempt, unless a restart window resets the count"
        );
    }

    #[test]
    fn what_was_watched_already_is_not_watched_again() {
        let asked = Asked { watched: Timestamp(i64::MAX), ..ASKED };
        let run = |count| at(ContainerPhase::Running, Health::None, count);
        assert_eq!(course(asked, &[(0, run(0))]), "+");
        assert_eq!(course(asked, &[(0, run(2))]), "1", "the time of the last exit is unknown");
    }

    #[test]
    fn who_waits_in_vain_does_not_do_so_for_ever() {
        let asked = Asked { hopeless: Some("db is unhealthy"), ..ASKED };
        let waits = || task(1, TaskState::Ready, None);
        assert_eq!(course(asked, &[(0, waits()), (5, waits())]), "5 -");
        let mut stopped = waits();
        stopped.intent.stopped = true;
        assert_eq!(course(ASKED, &[(0, stopped)]), "+", "a task stopped by the user counts as converged");
    }
}
