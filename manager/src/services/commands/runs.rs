//! Maintains the list of runs of a scheduled job.

use model::{JobRun, JobRuns, OccurrenceCount, OverlapPolicy, Period, RunState, RunStatus, Service, Task, Timestamp};

use super::task_writes;
use crate::state::Draft;

/// The maximum number of handled periods per job.
pub(super) const MAX_PERIODS: usize = 16;

pub(super) const IN_PROGRESS: &str = "a run is already in progress; try again when it has finished";

/// Adapts the schedule state of a service that is about to be stored to the service's spec.
pub(super) fn sync_schedule(draft: &mut Draft, service: &mut Service) {
    let before = draft.state.services.get(&service.id);
    let was_scheduled = before.is_some_and(Service::is_scheduled);
    if !was_scheduled && !service.is_scheduled() {
        return;
    }

    service.runs.revision = service.runs.revision.wrapping_add(1);
    let Some(history) = service.spec.schedule.as_ref().map(|schedule| schedule.history) else {
        service.runs.history.clear();
        return;
    };

    // `up --no-start` does not start a new schedule, and does not stop an existing one.
    let create_only = std::mem::take(&mut service.create_only);
    if !was_scheduled {
        service.runs.paused = create_only;
    }

    // Occurrences from before the schedule was created, changed or resumed are not due.
    let times = |it: &Service| it.spec.schedule.as_ref().filter(|_| it.has_active_schedule()).map(ToString::to_string);
    if service.has_active_schedule() && before.and_then(times) != times(service) {
        mark_handled(&mut service.runs, draft.now, false);
    }
    if !was_scheduled && before.is_some_and(|it| it.spec.mode.is_job()) {
        adopt_running_tasks(draft, service);
    }
    if service.removing {
        cancel_unfinished(&mut service.runs, "the service was removed", draft.now);
    }
    trim_history(&mut service.runs, history);
}

/// Lets a job that gets a schedule finish its current tasks, as a run.
fn adopt_running_tasks(draft: &mut Draft, service: &mut Service) {
    let live: Vec<Task> = draft.state.tasks_of(service.id).filter(|task| task.is_live()).cloned().collect();
    if live.iter().any(|task| !task.status.state.is_terminal()) {
        let status = RunStatus::new(RunState::Running, "");
        push_run(&mut service.runs, JobRun { started_at: draft.now, status, ..JobRun::default() });
        let run = Some(service.runs.last_number);
        live.into_iter().for_each(|task| task_writes::put_task(draft, Task { run, ..task }));
    }
}

/// Queues a run, or returns the reason why the overlap policy drops it.
pub(super) fn enqueue(service: &mut Service, run: JobRun, now: Timestamp) -> Result<(), &'static str> {
    let runs = &mut service.runs;
    match service.spec.schedule.as_ref().map(|schedule| schedule.overlap).unwrap_or_default() {
        OverlapPolicy::Replace => cancel_unfinished(runs, "a newer run replaced it", now),
        _ if runs.in_state(RunState::Queued).is_some() => return Err("another run is already waiting to start"),
        OverlapPolicy::Skip if runs.in_state(RunState::Running).is_some() => return Err(IN_PROGRESS),
        OverlapPolicy::Skip | OverlapPolicy::Queue => {}
    }
    push_run(runs, run);
    Ok(())
}

fn push_run(runs: &mut JobRuns, run: JobRun) {
    runs.last_number += 1;
    runs.history.push(JobRun { number: runs.last_number, ..run });
}

pub(super) fn cancel_unfinished(runs: &mut JobRuns, reason: &'static str, now: Timestamp) {
    for run in runs.history.iter_mut().filter(|run| !run.status.state.is_finished()) {
        (run.status, run.finished_at) = (RunStatus::new(RunState::Cancelled, reason), now);
    }
}

/// Keeps the newest `limit` finished runs. Queued runs that never started are dropped first, so that they cannot
/// displace the result of the run that they waited for.
fn trim_history(runs: &mut JobRuns, limit: u32) {
    let finished = runs.history.iter().filter(|run| run.status.state.is_finished());
    let mut dropped: Vec<(bool, u64)> = finished.map(|run| (run.started_at.is_set(), run.number)).collect();
    dropped.sort_unstable();
    dropped.truncate(dropped.len().saturating_sub(limit as usize));
    runs.history.retain(|run| dropped.iter().all(|(_, number)| *number != run.number));
}

pub(super) fn add(total: &mut OccurrenceCount, more: OccurrenceCount) {
    if more.count > 0 {
        *total = OccurrenceCount { count: total.count.saturating_add(more.count), last: more.last };
    }
}

/// Records `time` as handled, by extending the period before it or by starting a new period.
pub(crate) fn mark_handled(runs: &mut JobRuns, time: Timestamp, extends: bool) {
    if runs.handled_at(time).is_some() {
        return;
    }

    let periods = &mut runs.handled;
    let index = periods.partition_point(|period| period.end < time);
    match index.checked_sub(1).filter(|_| extends) {
        Some(previous) => periods[previous].end = time,
        None => periods.insert(index, Period { start: time, end: time }),
    }

    // Closing a gap cannot repeat an occurrence. The gaps next to `time` stay, because the real time may be in them.
    let gaps = (1..periods.len()).filter(|after| *after != index && *after != index + 1);
    let shortest = gaps.min_by_key(|after| periods[*after].start.since(periods[*after - 1].end));
    if let Some(after) = shortest.filter(|_| periods.len() > MAX_PERIODS) {
        let merged = periods.remove(after);
        periods[after - 1].end = merged.end;
    }
}
