//! Explains the state of a container from what its node knows.

use docker_types::types::ContainerState;

/// Describes the state of the container `name` in one sentence.
pub fn explain(name: &str, state: &ContainerState, is_stopped_by_user: bool) -> String {
    let ContainerState { status, error, exit_code, .. } = state;
    let mut parts = vec![format!("Container {name} is {status}")];

    if state.restarting && !error.is_empty() {
        parts.push(format!("its start failed and is being retried: {error}"));
    } else if !error.is_empty() {
        parts.push(error.clone());
    } else if state.restarting || status == "exited" {
        parts.push(format!("last exit code {exit_code}"));
    }

    if is_stopped_by_user {
        parts.push("stopped by a user".into());
    }
    if state.oom_killed {
        parts.push("killed by the kernel's OOM killer".into());
    }
    if state.running && state.health.as_ref().is_some_and(|health| health.status == "unhealthy") {
        parts.push("its health check fails".into());
    }

    let waiting = state.health.as_ref().filter(|it| state.running && it.status == "starting" && it.failing_streak > 0);
    if let Some(failed) = waiting.and_then(|health| health.log.iter().rfind(|run| run.exit_code != 0)) {
        parts.push(format!("it is not ready: {:?}", failed.output.lines().next().unwrap_or_default()));
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_a_failed_start_from_a_crash() {
        let crashed =
            ContainerState { status: "restarting".into(), restarting: true, exit_code: 3, ..Default::default() };
        assert_eq!(explain("db", &crashed, false), "Container db is restarting; last exit code 3");

        let waiting = ContainerState { error: "no such device".into(), ..crashed };
        let expected = "Container db is restarting; its start failed and is being retried: no such device";
        assert_eq!(explain("db", &waiting, false), expected);
    }
}
