//! Starts, stops and restarts a service's container by setting its task's intent: the desired run state that the
//! managers record for the task.

use std::time::Duration;

use api::control::{ControlTasksRequest, IntentAction};
use api::node::Container;

use super::batch::inspect;
use crate::client::Client;
use crate::error::{Error, Result};

/// Returns the ID of the container's task, or `None` for a standalone container.
pub fn task_of(container: &Container) -> Option<String> {
    container.task.as_ref().map(|task| task.task.clone())
}

/// Asks the managers to start, stop or restart a task. Does not wait for the container.
pub async fn set_intent(client: &mut Client, task: String, action: IntentAction) -> Result<()> {
    client.control.control_tasks(ControlTasksRequest { tasks: vec![task], action: action.into() }).await?;
    Ok(())
}

/// How long to wait for a container to start after its task's intent was set. The daemon's own timeouts are shorter.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets the task's intent, then waits until its container has started again. A container that has started and already
/// exited counts as started.
pub async fn set_intent_and_wait(
    client: &mut Client,
    task: String,
    action: IntentAction,
    container: &Container,
) -> Result<()> {
    let started_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.started_at);
    let finished_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.finished_at);
    let before = started_at(container);
    set_intent(client, task, action).await?;
    let deadline = tokio::time::Instant::now() + START_TIMEOUT;
    loop {
        let now = inspect(client, &container.id).await?;
        if ![0, before].contains(&started_at(&now)) {
            return Ok(());
        }
        // Ignore an error left by an earlier run. The error is new only if a new task has taken over the container or
        // another run has failed.
        let is_new =
            now.task != container.task || now.error != container.error || finished_at(&now) != finished_at(container);
        if let Some(error) = now.error.filter(|error| is_new && !error.is_empty()) {
            return Err(Error::NotConverged(error));
        }
        if tokio::time::Instant::now() > deadline {
            let waited = START_TIMEOUT.as_secs();
            return Err(Error::NotConverged(format!(
                "the container did not start within {waited} s; see `orca inspect {}`",
                container.name
            )));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
