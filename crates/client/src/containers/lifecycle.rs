//! Starts, stops and restarts containers. For a service's container, this sets its task's intent: the desired run state
//! that the managers record for the task.

use std::time::Duration;

use api::client::Connection;
use api::control::IntentAction;
use api::node::Container;
use api::types::ContainerPhase;
use docker_types::convert::summary::{is_up, phase};
use docker_types::parse::grace_period;

use super::change;
use super::list::inspect;
use crate::error::{Error, Result};
use crate::projects::containers::project_of_replica;
use crate::services::{control_tasks, list_named, set_paused};

/// Overrides a container's stop signal and grace period.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StopOptions {
    /// Seconds until SIGKILL. A negative value waits indefinitely.
    pub timeout: Option<i64>,
    pub signal: Option<String>,
}

/// Starts a container and waits until its process has started. Returns `false` if it was running already.
pub async fn start(client: &mut Connection, container: &Container) -> Result<bool> {
    if is_up(container) && phase(container) != ContainerPhase::Paused {
        return Ok(false);
    }
    // Send the request for a paused container to the node API, which returns the error that the container is paused.
    match task_of(container).filter(|_| !is_up(container)) {
        Some(task) => set_intent_and_wait(client, task, start_action(container), container).await?,
        None => change::start(client, container.id.clone()).await?,
    }
    Ok(true)
}

/// Resumes the schedule if the container is a run of a project's scheduled job, and returns whether it is one. Docker
/// Compose starts every container of a project, and gives up on the others if one is refused. The container of a
/// service that has scaled to zero is treated in the same way.
pub async fn resume_schedule(client: &mut Connection, container: &Container) -> Result<bool> {
    let Some(task) = container.task.as_ref().filter(|_| project_of_replica(container).is_some()) else {
        return Ok(false);
    };

    let mut projects = client.for_projects();
    let services = list_named(&mut projects, std::slice::from_ref(&task.service)).await.unwrap_or_default();
    let service = services.iter().find(|it| it.id.to_string() == task.service);
    let Some(service) = service.filter(|it| it.is_scheduled() || it.keeps_idle_containers()) else {
        return Ok(false);
    };

    if service.runs.paused || service.scaling.is_stopped {
        set_paused(&projects, service, false).await?;
    }
    Ok(true)
}

/// Stops a container and waits until it has exited.
pub async fn stop(client: &mut Connection, container: &Container, options: &StopOptions) -> Result<()> {
    // A swarm task has no stopped state to record. Its node ends it, also on a worker or without a quorum.
    let mut task = task_of(container).filter(|_| !is_swarm_task(container));

    // The node keeps the container stopped even if the managers cannot record that, as on a full disk. An intent
    // cannot carry a signal or a timeout, so with either it is recorded after the stop.
    if let Some(task) = task.take_if(|_| *options == StopOptions::default()) {
        let _ = set_intent(client, container, task, IntentAction::Stop).await;
    }
    change::stop(client, container.id.clone(), options.timeout.map(grace_period), options.signal.clone()).await?;
    if let Some(task) = task {
        let _ = set_intent(client, container, task, IntentAction::Stop).await;
    }
    Ok(())
}

/// Restarts a container and waits until its new process has started.
pub async fn restart(client: &mut Connection, container: &Container, options: &StopOptions) -> Result<()> {
    // With a signal or a timeout, restart a running container through the node API and leave its intent unchanged.
    // The same goes for a swarm task, whose node may be a worker.
    let prefers_intent = *options == StopOptions::default() && !is_swarm_task(container);
    if let Some(task) = task_of(container).filter(|_| prefers_intent || !is_up(container)) {
        return set_intent_and_wait(client, task, IntentAction::Restart, container).await;
    }
    Ok(change::restart(client, container.id.clone(), options.timeout.map(grace_period), options.signal.clone()).await?)
}

/// Returns the action that starts a container's task: `Restart` if the container exited on its own, and `Start`
/// otherwise.
///
/// Just after such an exit, the managers may still consider the container running and would ignore `Start`. `Restart`
/// works whether or not they have seen the exit.
fn start_action(container: &Container) -> IntentAction {
    let has_exited = phase(container) == ContainerPhase::Exited && !container.stopped_by_user;
    if has_exited { IntentAction::Restart } else { IntentAction::Start }
}

fn is_swarm_task(container: &Container) -> bool {
    container.labels.contains_key("com.docker.swarm.task.id")
}

/// Returns the ID of the container's task, or `None` for a standalone container.
fn task_of(container: &Container) -> Option<String> {
    container.task.as_ref().map(|task| task.task.clone())
}

/// Asks the managers to start, stop or restart a task. Does not wait for the container.
async fn set_intent(client: &Connection, container: &Container, task: String, action: IntentAction) -> Result<()> {
    let owner = if project_of_replica(container).is_some() { client.for_projects() } else { client.for_swarm() };
    control_tasks(&owner, vec![task], action).await?;
    Ok(())
}

/// How long to wait for a container to start after its task's intent was set. The daemon's own timeouts are shorter.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets the task's intent, then waits until its container has started again. A container that has started and already
/// exited counts as started.
async fn set_intent_and_wait(
    client: &mut Connection,
    task: String,
    action: IntentAction,
    container: &Container,
) -> Result<()> {
    let started_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.started_at);
    let finished_at = |container: &Container| container.status.as_ref().map_or(0, |status| status.finished_at);
    let before = started_at(container);
    set_intent(client, container, task, action).await?;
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
            return Err(Error::StartFailed(error));
        }
        if tokio::time::Instant::now() > deadline {
            return Err(Error::StartTimedOut { container: container.name.clone(), seconds: START_TIMEOUT.as_secs() });
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
