//! The `failure` view: the report on a release that a service has caused to fail.

use explain::failure::{FailureReport, RunningService};
use serde::Serialize;

use crate::app::App;
use crate::error::Result;

/// The maximum number of services to list.
const SERVICES_MAX: usize = 12;

/// A [`FailureReport`] as the browser receives it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    cause: String,
    task: Option<String>,
    health_check: Option<String>,
    log: Vec<String>,
    services: Vec<Running>,
    omitted_services: usize,
    notes: Vec<String>,
    next_step: String,
    next_command: String,
}

/// What a service runs after a failed release.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Running {
    name: String,
    state: String,
    release: Option<u64>,
    image: String,
}

/// Builds the view. Returns `None` if the service has caused no failure.
pub async fn report(app: App, service: String) -> Result<Option<Failure>> {
    let snapshot = app.cluster.snapshot();
    let found = snapshot.require()?.find_service(&service);
    let Some(mut report) = found.and_then(|it| FailureReport::of_service(&snapshot, it)) else { return Ok(None) };
    report.fetch_details(&app.client(), &snapshot).await;
    report.select_daemon(&app.context.flags);

    let row = |it: RunningService| Running { name: it.name, state: it.state, release: it.release, image: it.image };
    Ok(Some(Failure {
        cause: report.cause,
        task: report.task.map(|id| id.to_string()),
        health_check: report.output.health_check,
        log: report.output.log,
        omitted_services: report.services.len().saturating_sub(SERVICES_MAX),
        services: report.services.into_iter().take(SERVICES_MAX).map(row).collect(),
        notes: report.notes,
        next_step: report.next_step,
        next_command: report.next_command,
    }))
}
