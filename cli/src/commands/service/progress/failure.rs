//! Ends a deployment that has failed or timed out with the report of [`explain::failure`].

use std::time::Duration;

use api::control::ReleaseSummary;
use api::types::ReleaseStatus;
use explain::Snapshot;
use explain::failure::FailureReport;
use explain::health::awaits_promotion;

use super::StackChange;
use crate::client::Client;
use crate::commands::service::wait::{EXPIRED, FAILURES, WaitFlags};
use crate::error::{Error, Result};
use crate::output::options::{self, Style};
use crate::output::{reporter, screen};
use crate::{clock, context};

/// How long the managers may take to send the state of the stack. Without it, the error of the wait must do.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Adds the report to the `result` of waiting for `change`. The exit code stays.
pub async fn with_report(
    client: &Client,
    change: StackChange<'_>,
    flags: &WaitFlags,
    result: Result<()>,
) -> Result<()> {
    let Err(Error::WaitFailed { reason, code, outcome }) = &result else { return result };
    if *outcome != EXPIRED && !FAILURES.contains(outcome) {
        return result;
    }

    let Ok(Ok((snapshot, release))) = tokio::time::timeout(READ_TIMEOUT, read(client, change)).await else {
        return result;
    };
    let timeout = flags.timeout().filter(|_| *outcome == EXPIRED);
    let Some((summary, mut report)) = diagnose(&snapshot, &release, reason, timeout) else { return result };

    report.fetch_details(client, &snapshot).await;
    report.select_daemon(context::advice::flags());
    if options::style() != Style::Json {
        report.shorten(|text| screen::fits(&format!("orca: {summary}\n{text}")));
    }
    Err(Error::ReleaseFailed { summary, report: Box::new(report), code: *code, outcome })
}

/// Reads the services and tasks of the stack, and the release of `change`, whose number is 0 if there is none.
async fn read(client: &Client, change: StackChange<'_>) -> Result<(Snapshot, ReleaseSummary)> {
    let releases = client::releases::list(client, change.stack).await?;
    let unknown = || ReleaseSummary { stack: change.stack.to_owned(), ..ReleaseSummary::default() };
    let release = releases.into_iter().find(|it| it.number == change.release).unwrap_or_else(unknown);

    let mut view = reporter::session(client).watch(change.stack).await?.next().await?;
    let mut snapshot = Snapshot { now: clock::now(), ..Snapshot::default() };
    view.services.into_iter().for_each(|service| snapshot.state.put_service(service));
    for task in view.tasks {
        let waiting = view.waiting.remove(&task.id);
        snapshot.state.put_task(task, waiting);
    }
    Ok((snapshot, release))
}

/// Returns the first line of the error, and the report. `reason` is why the wait has ended, and `timeout` is set if
/// that has expired. Returns `None` if `reason` says all.
fn diagnose(
    snapshot: &Snapshot,
    release: &ReleaseSummary,
    reason: &str,
    timeout: Option<Duration>,
) -> Option<(String, FailureReport)> {
    let stack = release.stack.as_str();
    let name = match release.status() {
        ReleaseStatus::Replaced => return None,
        ReleaseStatus::Running | ReleaseStatus::Paused | ReleaseStatus::RolledBack if release.number > 0 => {
            format!("release {} of stack {stack}", release.number)
        }
        // An unchanged file makes no release, and neither do the hooks of a chart.
        _ => format!("the deployment of stack {stack}"),
    };

    if let Some(report) = FailureReport::of_release(snapshot, stack, &release.failure) {
        let result = match release.status() {
            ReleaseStatus::RolledBack if timeout.is_none() => "was rolled back",
            ReleaseStatus::RolledBack | ReleaseStatus::Running => "is being rolled back",
            _ => "was not rolled back",
        };
        return Some((format!("{name} failed and {result}"), report));
    }

    if let Some(timeout) = timeout {
        let summary = format!("{name} has not converged within {timeout:?}, and continues in the background");
        return Some((summary, FailureReport::of_wait(snapshot, stack)?));
    }
    if snapshot.services().any(awaits_promotion) {
        return None;
    }

    match FailureReport::of_failed_task(snapshot, stack) {
        Some(report) => Some((format!("{name} failed"), report)),
        None => Some((reason.to_owned(), FailureReport::of_wait(snapshot, stack)?)),
    }
}
