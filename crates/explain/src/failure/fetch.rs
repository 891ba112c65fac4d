//! Completes a report with the history of its stack and the output of its task.

use std::collections::VecDeque;
use std::time::Duration;

use api::client::Connection;
use api::control::{GetReleaseRequest, ListReleasesRequest, ReleaseSummary};
use api::node::LogsRequest;
use api::types::ReleaseStatus;
use client::log_mux::{LogEvent, LogMux, LogSource};
use model::{ContainerStatus, Health, Release, Task};
use tokio::time::timeout;

use super::{FailureOutput, FailureReport, wording};
use crate::snapshot::Snapshot;

/// The number of log lines in a report.
const LOG_LINES: usize = 20;
/// The most bytes to read for those lines. A worker may send more than it was asked for.
const LOG_BYTES_MAX: usize = 4 << 20;
/// How long the managers and the task's node may take. The rest of the report matters more than their answers.
const TIMEOUT: Duration = Duration::from_secs(5);

impl FailureReport {
    /// Adds the numbers of the releases and the output of the task, as far as `client` may read them in five seconds.
    pub async fn fetch_details(&mut self, client: &Connection, snapshot: &Snapshot) {
        let task = self.task.and_then(|id| snapshot.task(id));
        let history = timeout(TIMEOUT, read_history(client, self.stack.as_deref()));
        let output = timeout(TIMEOUT, read_output(client, task, &mut self.output));
        let (history, output) = futures::join!(history, output);

        if matches!(output, Ok(Some(()))) && self.output.log.is_empty() && self.next_step == super::READ_LOG {
            let (step, command) = super::list_tasks(&self.service);
            self.notes.push("The task has printed nothing.".into());
            self.next_step = step.into();
            self.next_command = command;
        }

        if let Ok(Some((history, failed))) = history {
            self.add_history(&history);
            self.add_rules_not_in_force(snapshot, &failed);
        }
    }
}

/// Returns the container whose log explains the task: a sidecar or init step that has failed, or else the main one.
pub(super) fn logged_container(task: &Task) -> Option<&ContainerStatus> {
    let member = task.failing_member().map(|(_, status)| status);
    member.into_iter().chain(&task.status.container).find(|container| container.started_at.is_set())
}

/// Returns the releases of the stack, and the definition of the newest. Returns `None` if that one has succeeded or was
/// replaced, because the failure is then that of a later update.
async fn read_history(client: &Connection, stack: Option<&str>) -> Option<(Vec<ReleaseSummary>, Release)> {
    let stack = stack?.to_owned();
    let mut control = client.control.clone();
    let history = control.list_releases(ListReleasesRequest { stack: stack.clone() }).await.ok()?.into_inner().releases;
    let newest =
        history.last().filter(|it| !matches!(it.status(), ReleaseStatus::Succeeded | ReleaseStatus::Replaced))?;

    let reply = control.get_release(GetReleaseRequest { stack, number: newest.number }).await;
    let release = reply.ok().and_then(|reply| Release::try_from(reply.into_inner()).ok());
    Some((history, release.unwrap_or_default()))
}

async fn read_output(client: &Connection, task: Option<&Task>, output: &mut FailureOutput) -> Option<()> {
    let container = logged_container(task?)?;
    let node = task?.node?.to_string();

    let is_proxied = client.clone().local_node().await.ok()? != node;
    let mut client = if is_proxied { client.for_node(node.parse().ok()?) } else { client.clone() };
    output.log = read_log(LogSource { node: client.node.clone(), is_proxied }, container).await;

    // The managers hear of a health check only once it has used up its retries, and never of its exit code.
    if matches!(container.health, Health::Starting | Health::Unhealthy) && output.health_check.is_none() {
        let found = client::containers::inspect(&mut client, &container.id.to_string()).await.ok()?;
        let failed = found.health_log.last().filter(|check| check.exit_code != 0);
        output.health_check = failed.and_then(|check| match check.output.trim() {
            "" => Some(format!("(none; it exited with code {})", check.exit_code)),
            printed => wording::health_check_line(printed),
        });
    }
    Some(())
}

async fn read_log(source: LogSource, container: &ContainerStatus) -> Vec<String> {
    let request = LogsRequest {
        container: container.id.to_string(),
        tail: Some(LOG_LINES as u64),
        stdout: true,
        stderr: true,
        small_batches: true,
        ..LogsRequest::default()
    };
    let mut logs = LogMux::new();
    logs.add_reader(source, request, true);

    let mut last = VecDeque::new();
    let mut bytes = 0;
    while logs.is_active() && bytes < LOG_BYTES_MAX {
        let LogEvent::Lines(lines) = logs.next().await else { break };
        for (_, line) in lines {
            bytes += line.text().len();
            last.push_back(wording::readable_line(&String::from_utf8_lossy(line.text())));
            last.drain(..last.len().saturating_sub(LOG_LINES));
        }
    }
    last.into()
}
