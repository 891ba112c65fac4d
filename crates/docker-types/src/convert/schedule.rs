//! Converts the schedule and the runs of a job for `service inspect`.

use model::{Schedule, Service, Timestamp};

use super::fields::nanos;
use crate::types::{JobRun, JobSchedule};

pub fn schedule(service: &Service) -> Option<JobSchedule> {
    let Schedule { cron, timezone, overlap, deadline, timeout, history } = service.spec.schedule.clone()?;
    let runs = &service.runs;
    Some(JobSchedule {
        cron,
        timezone,
        overlap: overlap.as_str(),
        deadline: deadline.map(nanos),
        timeout: timeout.map(nanos),
        history,
        paused: !service.has_active_schedule(),
        last_success: time(runs.last_success),
        missed: runs.missed.count,
        last_missed: time(runs.missed.last),
        skipped: runs.skipped.count,
        last_skipped: time(runs.skipped.last),
        runs: runs.history.iter().rev().map(run).collect(),
    })
}

fn run(run: &model::JobRun) -> JobRun {
    JobRun {
        number: run.number,
        scheduled_at: time(run.scheduled_at),
        started_at: time(run.started_at),
        finished_at: time(run.finished_at),
        state: run.status.state.as_str(),
        exit_code: run.status.exit_code,
        message: run.status.message.to_string(),
    }
}

fn time(at: Timestamp) -> Option<String> {
    at.is_set().then(|| at.to_rfc3339_trimmed())
}
