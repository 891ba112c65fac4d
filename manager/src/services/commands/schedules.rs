//! Commands on the schedules and runs of jobs.
//!
//! Nothing here evaluates a cron expression, because managers of different releases have different time zone data.

use model::{JobRun, JobRuns, OccurrenceCount, RunState, RunStatus, Service, ServiceId, ServiceSpec, Task};

use super::runs::{IN_PROGRESS, add, cancel_unfinished, enqueue, mark_handled, sync_schedule};
use super::{autoscale, revisions, service_writes};
use crate::state::{ApplyError, Draft, Event, ScheduleStep, State};

/// Checks that only a job has a schedule, and that the settings are in range.
pub(super) fn check_schedule(spec: &ServiceSpec) -> Result<(), ApplyError> {
    let Some(schedule) = &spec.schedule else { return Ok(()) };
    let invalid = |reason| ApplyError::Invalid { kind: "service", name: spec.name.clone(), reason };
    if !spec.mode.is_job() {
        return Err(invalid("only a replicated-job or a global-job can have a schedule".into()));
    }
    schedule.check_limits().map_err(|error| invalid(error.reason))
}

/// Checks that a new task of a scheduled job belongs to the run in progress.
pub(super) fn check_task_run(service: &Service, task: &Task) -> Result<(), ApplyError> {
    let current = service.runs.in_state(RunState::Running).map(|run| run.number);
    if !service.is_scheduled() || current.is_some() && task.run == current {
        return Ok(());
    }
    Err(stale(service, task.run.unwrap_or_default(), current.unwrap_or_default()))
}

fn stale(service: &Service, expected_version: u64, current_version: u64) -> ApplyError {
    ApplyError::Stale { kind: "schedule of service", id: service.spec.name.clone(), expected_version, current_version }
}

fn cannot_run(service: &Service, reason: &'static str) -> ApplyError {
    ApplyError::CannotRun { service: service.spec.name.clone(), reason }
}

fn job(state: &State, id: ServiceId) -> Result<Service, ApplyError> {
    let found = state.services.get(&id).cloned();
    found.ok_or_else(|| ApplyError::NotFound { kind: "service", name: id.to_string() })
}

fn job_at_revision(state: &State, id: ServiceId, revision: u64) -> Result<Service, ApplyError> {
    let service = job(state, id)?;
    if service.runs.revision == revision { Ok(service) } else { Err(stale(&service, revision, service.runs.revision)) }
}

/// Stores a change to `service.runs`. The service keeps its version, so that a run does not invalidate a concurrent
/// update or a saved plan.
fn put_runs(draft: &mut Draft, mut service: Service) {
    sync_schedule(draft, &mut service);
    draft.events.insert(Event::Service(service.id));
    draft.state.put_service(service);
}

pub(crate) fn advance_schedule(
    draft: &mut Draft,
    id: ServiceId,
    step: ScheduleStep,
    revision: u64,
) -> Result<(), ApplyError> {
    let mut service = job_at_revision(&draft.state, id, revision)?;
    if !service.has_active_schedule() {
        return Err(cannot_run(&service, "it has no active schedule"));
    }
    if service.runs.handled_at(step.to).is_some() {
        return Err(cannot_run(&service, "this occurrence has already been handled"));
    }

    mark_handled(&mut service.runs, step.to, step.is_due && step.missed.count == 0);
    add(&mut service.runs.missed, step.missed);
    let run = JobRun { scheduled_at: step.to, ..JobRun::default() };
    if step.is_due && enqueue(&mut service, run, draft.now).is_err() {
        add(&mut service.runs.skipped, OccurrenceCount { count: 1, last: step.to });
    }

    put_runs(draft, service);
    Ok(())
}

pub(crate) fn set_run_status(
    draft: &mut Draft,
    id: ServiceId,
    number: u64,
    status: &RunStatus,
    revision: u64,
) -> Result<(), ApplyError> {
    let mut service = job_at_revision(&draft.state, id, revision)?;
    let runs = &mut service.runs;
    let may_start = status.state == RunState::Running && runs.in_state(RunState::Running).is_none();
    let found = runs.history.iter_mut().find(|run| run.number == number && !run.status.state.is_finished());
    let Some(run) = found.filter(|_| may_start || status.state.is_finished()) else {
        return Err(cannot_run(&service, "the run has finished, or another run is in progress"));
    };
    run.status = status.clone();

    match may_start {
        true => run.started_at = draft.now,
        false => run.finished_at = draft.now,
    }

    match status.state {
        RunState::Succeeded => runs.last_success = draft.now,
        RunState::Missed => add(&mut runs.missed, OccurrenceCount { count: 1, last: run.scheduled_at }),
        _ => {}
    }

    put_runs(draft, service);
    Ok(())
}

pub(crate) fn run_job(draft: &mut Draft, id: ServiceId, request: u64) -> Result<(), ApplyError> {
    let mut service = job(&draft.state, id)?;
    if service.removing {
        return Err(cannot_run(&service, "it is being removed"));
    }
    if service.spec.is_derived() {
        return Err(cannot_run(&service, super::one_off::RUNS_ONCE));
    }

    if !service.spec.mode.is_job() {
        let reason = if service.spec.is_swarm() {
            "it is not a job; add a command to run, or restart its tasks with `orca service update --force SERVICE`"
        } else {
            "it is not a job; to restart its containers, use `orca compose restart`"
        };
        return Err(cannot_run(&service, reason));
    }

    if service.spec.mode.slots() == Some(0) {
        return Err(cannot_run(&service, "it has no replicas; scale it up first"));
    }
    if !service.is_scheduled() {
        return repeat_job(draft, service);
    }

    let run = JobRun { request, ..JobRun::default() };
    enqueue(&mut service, run, draft.now).map_err(|reason| cannot_run(&service, reason))?;
    put_runs(draft, service);
    Ok(())
}

/// Runs a job without a schedule again. Its spec stays the same, so that the next deployment changes nothing.
fn repeat_job(draft: &mut Draft, service: Service) -> Result<(), ApplyError> {
    let tasks = || draft.state.tasks_of(service.id);
    let has_begun = tasks().any(|task| task.spec_version == service.spec_version);
    if !has_begun || tasks().any(|task| task.is_live() && !task.status.state.is_terminal()) {
        return Err(cannot_run(&service, IN_PROGRESS));
    }
    service_writes::put_service(
        draft,
        Service { spec_version: revisions::next_version(&draft.state, &service), ..service },
    );
    Ok(())
}

pub(crate) fn pause_schedule(draft: &mut Draft, id: ServiceId, paused: bool) -> Result<(), ApplyError> {
    if let Some(service) = draft.state.services.get(&id).filter(|it| it.spec.autoscale.is_some()).cloned() {
        autoscale::set_idle_stopped(draft, service, paused);
        return Ok(());
    }
    job(&draft.state, id).map(|service| set_paused(draft, service, paused))
}

/// Stops or resumes the service's schedule, if it has one.
pub(crate) fn set_paused(draft: &mut Draft, service: Service, paused: bool) {
    let mut runs = JobRuns { paused, ..service.runs.clone() };
    if paused {
        cancel_unfinished(&mut runs, "the job was stopped", draft.now);
    }
    if service.is_scheduled() && runs != service.runs {
        put_runs(draft, Service { runs, ..service });
    }
}
