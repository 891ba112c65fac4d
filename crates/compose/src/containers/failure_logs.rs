//! Adds the last log lines of failed containers to the error from `up`, because their output is not shown in detached
//! mode.

use api::node::{Container, LogsRequest};
use api::types::{ContainerPhase, Health};
use client::projects::containers;

use crate::session::Session;

/// The number of log lines shown per container.
const TAIL_LINES: usize = 3;

/// Appends the last log lines of the containers that `reason` mentions. If the logs cannot be fetched, returns `reason`
/// unchanged.
pub async fn append_logs(session: &Session, project: &str, reason: String) -> String {
    let containers = containers::list(session.connection(), project, &[], true).await.unwrap_or_default();
    let mut text = reason.clone();
    for container in containers.iter().filter(|container| is_mentioned(container, &reason)) {
        let state = container.status.clone().unwrap_or_default();
        let output = match (state.phase(), state.health()) {
            (ContainerPhase::Running, Health::Unhealthy | Health::Unready) => healthcheck_output(container),
            (ContainerPhase::Exited, _) if state.exit_code != Some(0) => log_tail(session, container).await,
            _ => continue,
        };
        text.extend(
            last_lines(&output).map(|line| format!("\n{} | {}", container.name, session.reporter().sanitize(line))),
        );
    }
    text
}

/// Returns whether `reason` mentions the container, its task or its service by name.
fn is_mentioned(container: &Container, reason: &str) -> bool {
    let task = containers::member(container).and_then(|member| container.name.strip_suffix(member)?.strip_suffix('.'));
    let name = task.unwrap_or(&container.name);
    reason.split([' ', ':', '"']).any(|word| word == name || word == containers::service(container))
}

fn last_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let before = lines.len().saturating_sub(TAIL_LINES);
    lines.into_iter().skip(before)
}

/// Returns the output of the most recent failed health check.
fn healthcheck_output(container: &Container) -> String {
    let failed = container.health_log.iter().rev().find(|run| run.exit_code != 0);
    failed.map(|run| run.output.clone()).unwrap_or_default()
}

async fn log_tail(session: &Session, container: &Container) -> String {
    let container = container.id.clone();
    let tail = Some(TAIL_LINES as u64);
    let request = LogsRequest { container, tail, stdout: true, stderr: true, ..LogsRequest::default() };
    let mut text = Vec::new();
    if let Ok(reply) = session.node().logs_batched(request).await {
        let mut batches = reply.into_inner();
        while let Ok(Some(batch)) = batches.message().await {
            batch.runs.iter().for_each(|run| text.extend_from_slice(&run.text));
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use api::node::HealthcheckResult;

    use super::*;

    #[test]
    fn failure_message_shows_output_of_containers_named_in_the_error() {
        let run = |exit_code, output: &str| HealthcheckResult {
            exit_code,
            output: output.into(),
            ..HealthcheckResult::default()
        };

        let labels = [("com.docker.compose.service".to_owned(), "db".to_owned())].into();
        let health_log = vec![run(1, "starting"), run(1, "a\n\nb\nc\nno table\n"), run(0, "fine")];
        let db = Container { name: "shop-db-1".into(), labels, health_log, ..Container::default() };
        for reason in ["shop-web-1 cannot start: db is unhealthy", "shop-db-1: no such program"] {
            assert!(is_mentioned(&db, reason), "{reason}");
        }

        assert!(!is_mentioned(&db, "shop-db-10 exited with code 1"));
        assert_eq!(last_lines(&healthcheck_output(&db)).collect::<Vec<_>>(), ["b", "c", "no table"]);
    }
}
