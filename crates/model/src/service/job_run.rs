//! The runs of a scheduled job, and the record of the occurrences that have been handled.

use serde::{Deserialize, Serialize};

use crate::{ErrorText, Service, Timestamp, Timetable};

/// The state of a job's schedule. Changes to it do not change the service's version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobRuns {
    /// Incremented whenever this state or the service changes.
    pub revision: u64,
    /// Whether the schedule was stopped (`orca stop`), or created without being started.
    pub paused: bool,
    /// The periods whose occurrences must not run again, sorted and disjoint.
    pub handled: Vec<Period>,
    /// The number of the newest run. The first run has number 1.
    pub last_number: u64,
    /// The unfinished runs and the retained finished runs, oldest first.
    pub history: Vec<JobRun>,
    /// The time at which a run last succeeded.
    pub last_success: Timestamp,
    /// The occurrences that could not start in time.
    pub missed: OccurrenceCount,
    /// The occurrences that the overlap policy dropped.
    pub skipped: OccurrenceCount,
}

/// A period that includes both of its ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    pub start: Timestamp,
    pub end: Timestamp,
}

/// A number of occurrences, and the scheduled time of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OccurrenceCount {
    pub count: u64,
    pub last: Timestamp,
}

/// One run of a scheduled job. Its tasks have its number in [`Task::run`](crate::Task::run).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobRun {
    pub number: u64,
    /// The occurrence that the run is for. Not set if a user started the run.
    pub scheduled_at: Timestamp,
    /// The idempotency key of the user's request, or 0.
    pub request: u64,
    pub started_at: Timestamp,
    pub finished_at: Timestamp,
    pub status: RunStatus,
}

/// The progress or the result of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunStatus {
    pub state: RunState,
    /// The exit code of the first task that failed, or 0 after a success.
    pub exit_code: Option<i32>,
    /// Why the run did not succeed, if the exit code does not explain it.
    pub message: ErrorText,
}

impl RunStatus {
    /// Creates a status without an exit code.
    pub fn new(state: RunState, message: impl Into<ErrorText>) -> Self {
        Self { state, exit_code: None, message: message.into() }
    }
}

/// The state of a run. It only moves forward.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    /// The run waits until the tasks of the previous run have ended.
    #[default]
    Queued,
    Running,
    Succeeded,
    Failed,
    TimedOut,
    /// A user or a newer run stopped the run.
    Cancelled,
    /// No task could start before the deadline.
    Missed,
}

impl RunState {
    /// Returns whether the state is final.
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }

    /// Returns the name that is shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed out",
            Self::Cancelled => "cancelled",
            Self::Missed => "missed",
        }
    }
}

impl JobRuns {
    /// Returns whether the service has never had a schedule.
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the run with this number, if it is retained.
    pub fn get(&self, number: u64) -> Option<&JobRun> {
        self.history.iter().find(|run| run.number == number)
    }

    /// Returns the newest run in `state`.
    pub fn in_state(&self, state: RunState) -> Option<&JobRun> {
        self.history.iter().rfind(|run| run.status.state == state)
    }

    /// Returns the newest finished run.
    pub fn last_finished(&self) -> Option<&JobRun> {
        self.history.iter().rfind(|run| run.status.state.is_finished())
    }

    /// Returns whether an unfinished run has caused an occurrence to be skipped since a run last ended. That counts as
    /// a failure, because a run that hangs would otherwise end the schedule unnoticed.
    pub fn is_blocked(&self) -> bool {
        let last_end = self.last_finished().map_or(Timestamp::NEVER, |run| run.finished_at);
        self.skipped.last > last_end && self.history.iter().any(|run| !run.status.state.is_finished())
    }

    /// Returns the handled period that contains `time`.
    pub fn handled_at(&self, time: Timestamp) -> Option<&Period> {
        self.handled.iter().find(|period| (period.start..=period.end).contains(&time))
    }

    /// Returns the first occurrence after `time` that has not been handled.
    pub fn next_occurrence(&self, timetable: &Timetable, time: Timestamp) -> Option<Timestamp> {
        let mut next = timetable.after(time)?;
        while let Some(period) = self.handled_at(next) {
            next = timetable.after(period.end)?;
        }
        Some(next)
    }
}

impl Service {
    /// Returns whether the service is a job with a schedule.
    pub fn is_scheduled(&self) -> bool {
        self.spec.schedule.is_some()
    }

    /// Returns whether occurrences start runs: the job is not stopped, scaled to zero or being removed.
    pub fn has_active_schedule(&self) -> bool {
        self.is_scheduled() && !self.runs.paused && self.spec.mode.slots() != Some(0) && !self.removing
    }

    /// Returns the time of the next scheduled run, or `None` if the service has no active schedule.
    pub fn next_run(&self, now: Timestamp) -> Option<Timestamp> {
        let schedule = self.spec.schedule.as_ref().filter(|_| self.has_active_schedule())?;
        self.runs.next_occurrence(&schedule.timetable().ok()?, now)
    }
}
