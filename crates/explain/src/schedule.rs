//! Describes the schedule and the runs of a job. Pure.

use std::time::Duration;

use docker_types::convert::human;
use model::{RunState, RunStatus, Service, Timestamp};

use crate::text::single_line;

/// Formats a time in the job's time zone.
pub fn time(job: &Service, at: Timestamp) -> String {
    match job.spec.schedule.as_ref().and_then(|schedule| schedule.timetable().ok()) {
        _ if !at.is_set() => "-".into(),
        Some(timetable) => timetable.format(at),
        None => at.to_rfc3339_trimmed(),
    }
}

fn state(status: &RunStatus) -> String {
    let code = status.exit_code.filter(|code| *code != 0).map(|code| format!(" (exit {code})"));
    format!("{}{}", status.state.as_str(), code.unwrap_or_default())
}

/// Formats the state of a run with its exit code and reason, such as `failed (exit 3)`.
pub fn result(status: &RunStatus) -> String {
    let separator = if status.message.is_empty() { "" } else { ": " };
    format!("{}{separator}{}", state(status), single_line(&status.message))
}

/// Formats the latest run, such as `succeeded 2 hours ago`. Empty for a service without a schedule.
pub fn last_run(job: &Service, now: Timestamp) -> String {
    let runs = &job.runs;
    let ago = |at| human::ago(at, now).to_lowercase();
    match (runs.in_state(RunState::Running), runs.last_finished()) {
        _ if !job.is_scheduled() => String::new(),
        (Some(run), _) => format!("started {}", ago(run.started_at)),
        (_, last)
            if runs.missed.last <= now && runs.missed.last > last.map_or(Timestamp::NEVER, |run| run.finished_at) =>
        {
            format!("missed {}", ago(runs.missed.last))
        }
        (_, Some(run)) => format!("{} {}", state(&run.status), ago(run.finished_at)),
        (None, None) => "never".into(),
    }
}

/// Formats the time of the next run, or the reason why there is none. Empty for a service without a schedule.
pub fn next_run(job: &Service, now: Timestamp) -> String {
    match job.next_run(now) {
        Some(at) => time(job, at),
        None if !job.is_scheduled() => String::new(),
        None if job.runs.paused => "none (stopped)".into(),
        None if job.spec.mode.slots() == Some(0) => "none (0 replicas)".into(),
        None => "none".into(),
    }
}

/// Explains when a job runs and why occurrences did not, for `orca why`. Returns `None` if there is no schedule.
pub fn explain(job: &Service, now: Timestamp) -> Option<Vec<String>> {
    let schedule = job.spec.schedule.as_ref()?;
    let runs = &job.runs;
    let mut lines = vec![format!("Service {} is a job with the schedule {schedule}", job.spec.name)];
    lines.push(match schedule.validate() {
        Err(error) => format!("The schedule is invalid: {error}"),
        Ok(()) if runs.paused => "The schedule is stopped; resume it with `orca compose start` or `orca up`".into(),
        Ok(()) => format!("Next run: {}", next_run(job, now)),
    });
    if let Some(run) = runs.last_finished() {
        lines.push(format!("Run {} ended at {}: {}", run.number, time(job, run.finished_at), result(&run.status)));
    }
    if let Some(run) = runs.in_state(RunState::Running) {
        lines.push(format!("Run {} has been in progress since {}", run.number, time(job, run.started_at)));
    }
    if let Some(run) = runs.in_state(RunState::Queued) {
        lines.push(format!("Run {} is waiting for the tasks of the previous run to end", run.number));
    }

    for (dropped, why) in [
        (runs.missed, "missed because of an outage, a clock change or the deadline"),
        (runs.skipped, "skipped because an earlier run was unfinished"),
    ] {
        if dropped.count > 0 {
            lines.push(format!("Occurrences {why}: {}, last at {}", dropped.count, time(job, dropped.last)));
        }
    }

    if runs.is_blocked() {
        lines.push("If the unfinished run hangs, stop its container. The schedule's `timeout` ends such runs".into());
    }
    if let Some(period) = runs.handled.iter().find(|period| period.end.since(now) > Duration::from_secs(60)) {
        let [start, end] = [period.start, period.end].map(|at| time(job, at));
        lines.push(format!("The clock was set back, so the occurrences from {start} to {end} will not run again"));
    }
    Some(lines.into_iter().map(|line| line + ".").collect())
}
