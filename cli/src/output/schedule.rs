//! Formats the schedule and the runs of a job for `service inspect --pretty`.

use std::time::Duration;

use explain::schedule::{next_run, result, time};
use model::{JobRun, Service, Timestamp};

use super::table::Table;

/// Formats a duration as Go does, such as `1m30s`.
pub fn duration(duration: Duration) -> String {
    model::duration::format(i64::try_from(duration.as_millis() * 1_000_000).unwrap_or(i64::MAX))
}

/// Returns the lines that `service inspect --pretty` shows for the schedule.
pub fn details(job: &Service, now: Timestamp) -> Vec<String> {
    let Some(schedule) = &job.spec.schedule else { return Vec::new() };
    let mut lines = vec![format!("Schedule:\t{schedule}"), format!(" Overlap:\t{}", schedule.overlap.as_str())];
    lines.extend(schedule.deadline.map(|limit| format!(" Deadline:\t{}", duration(limit))));
    lines.extend(schedule.timeout.map(|limit| format!(" Timeout:\t{}", duration(limit))));
    lines.push(format!(" Next Run:\t{}", next_run(job, now)));
    lines.push(format!(" Last Success:\t{}", time(job, job.runs.last_success)));

    for (name, dropped) in [("Missed", job.runs.missed), ("Skipped", job.runs.skipped)] {
        if dropped.count > 0 {
            lines.push(format!(" {name}:\t{}, last at {}", dropped.count, time(job, dropped.last)));
        }
    }

    if !job.runs.history.is_empty() {
        let mut table = Table::new(&["RUN", "SCHEDULED", "STARTED", "DURATION", "RESULT"]);
        job.runs.history.iter().rev().for_each(|run| table.row(row(job, run, now)));
        lines.push("Runs:".into());
        lines.extend(table.render().lines().map(|line| format!(" {line}")));
    }
    lines
}

fn row(job: &Service, run: &JobRun, now: Timestamp) -> [String; 5] {
    let end = if run.finished_at.is_set() { run.finished_at } else { now };
    [
        run.number.to_string(),
        if run.scheduled_at.is_set() { time(job, run.scheduled_at) } else { "manual".into() },
        time(job, run.started_at),
        if run.started_at.is_set() { duration(end.since(run.started_at)) } else { "-".into() },
        result(&run.status),
    ]
}
