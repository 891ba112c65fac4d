//! Conversions for schedules and the runs of scheduled jobs.

use std::time::Duration;

use model::Timestamp;

use super::{WireEnum, from_wire_list, nanos, or_default, to_wire_list};
use crate::{Error, types};

impl From<model::Schedule> for types::Schedule {
    fn from(model::Schedule { cron, timezone, overlap, deadline, timeout, history }: model::Schedule) -> Self {
        let deadline = deadline.map(nanos);
        let timeout = timeout.map(nanos);
        Self { cron, timezone, overlap: overlap.number(), deadline, timeout, history }
    }
}

impl TryFrom<types::Schedule> for model::Schedule {
    type Error = Error;

    fn try_from(schedule: types::Schedule) -> Result<Self, Error> {
        let types::Schedule { cron, timezone, overlap, deadline, timeout, history } = schedule;
        let deadline = deadline.map(Duration::from_nanos);
        let timeout = timeout.map(Duration::from_nanos);
        let overlap = WireEnum::from_number("schedule.overlap", overlap)?;
        Ok(Self { cron, timezone, overlap, deadline, timeout, history })
    }
}

impl From<model::JobRuns> for types::JobRuns {
    fn from(runs: model::JobRuns) -> Self {
        let model::JobRuns { revision, paused, handled, last_number, history, last_success, missed, skipped } = runs;
        let period = |model::Period { start, end }| types::Period { start: start.0, end: end.0 };
        Self {
            revision,
            paused,
            handled: handled.into_iter().map(period).collect(),
            last_number,
            history: to_wire_list(history),
            last_success: last_success.0,
            missed: Some(missed.into()),
            skipped: Some(skipped.into()),
        }
    }
}

impl TryFrom<types::JobRuns> for model::JobRuns {
    type Error = Error;

    fn try_from(runs: types::JobRuns) -> Result<Self, Error> {
        let types::JobRuns { revision, paused, handled, last_number, history, last_success, missed, skipped } = runs;
        let period = |types::Period { start, end }| model::Period { start: Timestamp(start), end: Timestamp(end) };
        Ok(Self {
            revision,
            paused,
            handled: handled.into_iter().map(period).collect(),
            last_number,
            history: from_wire_list(history)?,
            last_success: Timestamp(last_success),
            missed: missed.unwrap_or_default().into(),
            skipped: skipped.unwrap_or_default().into(),
        })
    }
}

impl From<model::OccurrenceCount> for types::OccurrenceCount {
    fn from(model::OccurrenceCount { count, last }: model::OccurrenceCount) -> Self {
        Self { count, last: last.0 }
    }
}

impl From<types::OccurrenceCount> for model::OccurrenceCount {
    fn from(types::OccurrenceCount { count, last }: types::OccurrenceCount) -> Self {
        Self { count, last: Timestamp(last) }
    }
}

impl From<model::JobRun> for types::JobRun {
    fn from(model::JobRun { number, scheduled_at, request, started_at, finished_at, status }: model::JobRun) -> Self {
        let [scheduled_at, started_at, finished_at] = [scheduled_at, started_at, finished_at].map(|time| time.0);
        Self { number, scheduled_at, request, started_at, finished_at, status: Some(status.into()) }
    }
}

impl TryFrom<types::JobRun> for model::JobRun {
    type Error = Error;

    fn try_from(run: types::JobRun) -> Result<Self, Error> {
        let types::JobRun { number, scheduled_at, request, started_at, finished_at, status } = run;
        let [scheduled_at, started_at, finished_at] = [scheduled_at, started_at, finished_at].map(Timestamp);
        Ok(Self { number, scheduled_at, request, started_at, finished_at, status: or_default(status)? })
    }
}

impl From<model::RunStatus> for types::RunStatus {
    fn from(model::RunStatus { state, exit_code, message }: model::RunStatus) -> Self {
        Self { state: state.number(), exit_code, message }
    }
}

impl TryFrom<types::RunStatus> for model::RunStatus {
    type Error = Error;

    fn try_from(types::RunStatus { state, exit_code, message }: types::RunStatus) -> Result<Self, Error> {
        Ok(Self { state: WireEnum::from_number("run.state", state)?, exit_code, message })
    }
}
