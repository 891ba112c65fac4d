//! Runs jobs on request, and validates, stops and resumes their schedules.

use api::control::{PauseScheduleRequest, PauseScheduleResponse, RunJobRequest, RunJobResponse};
use model::ServiceId;
use tonic::Status;

use super::{ControlApi, parse};
use crate::state::Command;

pub async fn run(api: &ControlApi, request: RunJobRequest) -> Result<RunJobResponse, Status> {
    let id: ServiceId = parse(&request.service)?;
    let request = api.request_meta.request_id;
    let applied = api.propose(Command::RunJob { service: id, request }).await?;
    let gone = || Status::aborted("the run was started, but its record has already been removed");
    let service = applied.after.services.get(&id).ok_or_else(gone)?;
    // If the request is a retry, newer runs may exist.
    let run = service.runs.history.iter().rfind(|run| run.request == request).map(|run| run.number);
    if service.is_scheduled() && run.is_none() {
        return Err(gone());
    }
    Ok(RunJobResponse { version: applied.after.version, run, spec_version: service.spec_version })
}

pub async fn pause(api: &ControlApi, request: PauseScheduleRequest) -> Result<PauseScheduleResponse, Status> {
    let command = Command::PauseSchedule { service: parse(&request.service)?, paused: request.paused };
    Ok(PauseScheduleResponse { version: api.propose(command).await?.after.version })
}
