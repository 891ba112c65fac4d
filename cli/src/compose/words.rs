//! Adds the last log lines of failed containers to the error from `up`, because their output is not shown in detached
//! mode.

use api::node::{Container, LogsRequest};
use api::types::{ContainerPhase, Health};

use super::ps;
use crate::client::Client;
use crate::output::table::printable;

/// The number of log lines shown per container.
const LINES: usize = 3;

/// Appends the last log lines of the containers that `reason` mentions. If the logs cannot be fetched, returns `reason`
/// unchanged.
pub async fn explain(client: &mut Client, project: &str, reason: String) -> String {
    let containers = ps::containers(client, project, &[], true).await.unwrap_or_default();
    let mut text = reason.clone();
    for container in containers.iter().filter(|container| is_named(container, &reason)) {
        let state = container.status.clone().unwrap_or_default();
        let said = match (state.phase(), state.health()) {
            (ContainerPhase::Running, Health::Unhealthy) => said_by_check(container),
            (ContainerPhase::Exited, _) if state.exit_code != Some(0) => said_by_container(client, container).await,
            _ => continue,
        };
        text.extend(last_lines(&said).map(|line| format!("\n{} | {}", container.name, printable(line))));
    }
    text
}

/// Returns whether `reason` mentions the container or its service by name.
fn is_named(container: &Container, reason: &str) -> bool {
    reason.split([' ', ':']).any(|word| word == container.name || word == ps::service(container))
}

fn last_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let before = lines.len().saturating_sub(LINES);
    lines.into_iter().skip(before)
}

/// Returns the output of the most recent failed health check.
fn said_by_check(container: &Container) -> String {
    let failed = container.health_log.iter().rev().find(|run| run.exit_code != 0);
    failed.map(|run| run.output.clone()).unwrap_or_default()
}

async fn said_by_container(client: &mut Client, container: &Container) -> String {
    let (container, tail) = (container.id.clone(), Some(LINES as u64));
    let request = LogsRequest { container, tail, stdout: true, stderr: true, ..LogsRequest::default() };
    let mut text = Vec::new();
    if let Ok(reply) = client.node.read_logs(request).await {
        let mut batches = reply.into_inner();
        while let Ok(Some(batch)) = batches.message().await {
            batch.runs.iter().for_each(|run| text.extend_from_slice(&run.text));
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use api::node::HealthRun;

    use super::*;

    #[test]
    fn those_that_a_reason_names_say_why() {
        let run = |exit_code, output: &str| HealthRun { exit_code, output: output.into(), ..HealthRun::default() };
        let labels = [("com.docker.compose.service".to_owned(), "db".to_owned())].into();
        let health_log = vec![run(1, "starting"), run(1, "a\n\nb\nc\nno table\n"), run(0, "fine")];
        let db = Container { name: "shop-db-1".into(), labels, health_log, ..Container::default() };
        for reason in ["shop-web-1 cannot start: db is unhealthy", "shop-db-1: no such program"] {
            assert!(is_named(&db, reason), "{reason}");
        }
        assert!(!is_named(&db, "shop-db-10 exited with code 1"));
        assert_eq!(last_lines(&said_by_check(&db)).collect::<Vec<_>>(), ["b", "c", "no table"]);
    }
}
