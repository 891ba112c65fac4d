//! Strategies for schedules and the runs of scheduled jobs.

use model::RunState::{Cancelled, Failed, Missed, Queued, Running, Succeeded, TimedOut};
use model::{JobRun, JobRuns, OccurrenceCount, OverlapPolicy, Period, RunStatus, Schedule};

use super::*;

prop_compose! {
    pub fn schedule()(
        (cron, timezone, history) in (text(), text(), any::<u32>()),
        overlap in one_of(&[OverlapPolicy::Skip, OverlapPolicy::Queue, OverlapPolicy::Replace]),
        (deadline, timeout) in (maybe(duration()), maybe(duration())),
    ) -> Schedule {
        Schedule { cron, timezone, overlap, deadline, timeout, history }
    }
}

prop_compose! {
    fn job_run()(
        (number, request, exit_code) in any::<(u64, u64, Option<i32>)>(),
        (scheduled_at, started_at, finished_at, message) in (timestamp(), timestamp(), timestamp(), error_text()),
        state in one_of(&[Queued, Running, Succeeded, Failed, TimedOut, Cancelled, Missed]),
    ) -> JobRun {
        let status = RunStatus { state, exit_code, message };
        JobRun { number, scheduled_at, request, started_at, finished_at, status }
    }
}

prop_compose! {
    fn occurrences()(count in any::<u64>(), last in timestamp()) -> OccurrenceCount {
        OccurrenceCount { count, last }
    }
}

prop_compose! {
    pub fn job_runs()(
        (revision, paused, last_number) in any::<(u64, bool, u64)>(),
        handled in few((timestamp(), timestamp()).prop_map(|(start, end)| Period { start, end })),
        (history, last_success, missed, skipped) in (few(job_run()), timestamp(), occurrences(), occurrences()),
    ) -> JobRuns {
        JobRuns { revision, paused, handled, last_number, history, last_success, missed, skipped }
    }
}
