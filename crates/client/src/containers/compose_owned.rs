//! Removes containers that belong to the services of Compose projects, and returns copies of them to their services.
//!
//! The managers would replace a container that disappears, so they are asked to remove it and to scale its service
//! down. The next `up` restores the replica count.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::Connection;
use api::client::retry::{RETRY_TIMEOUT, RetryWindow};
use api::control::AdoptContainerRequest;
use api::node::Container;
use docker_types::convert::summary::is_up;
use model::{RestartCondition, Task, TaskState, compose_label};
use tonic::Status;

use super::change;
use crate::error::Result;
use crate::projects::containers::project_of_replica;
use crate::projects::{ProjectState, StateWatch, removal};

/// How long to wait for the node to give a copy to its task.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(60);

fn by_project<'a>(containers: &[&'a Container]) -> BTreeMap<&'a str, Vec<&'a Container>> {
    let mut projects: BTreeMap<&str, Vec<&Container>> = BTreeMap::new();
    for &container in containers {
        if let Some(project) = project_of_replica(container) {
            projects.entry(project).or_default().push(container);
        }
    }
    projects
}

/// Removes those of the `containers` that belong to a Compose service, waits until they are deleted, and returns their
/// IDs. Running containers are killed with `force`, and otherwise skipped. With `volumes`, also removes their anonymous
/// volumes.
pub async fn remove(
    client: &mut Connection,
    mut containers: Vec<&Container>,
    force: bool,
    volumes: bool,
) -> Result<BTreeSet<String>> {
    // An init step has the task of its replica, which must keep running.
    containers.retain(|container| !container.labels.contains_key(model::GROUP_MEMBER_LABEL));
    containers.retain(|container| project_of_replica(container).is_some() && (force || !is_up(container)));
    if containers.is_empty() {
        return Ok(BTreeSet::new());
    }

    let owner = client.for_projects();
    let anonymous = if volumes { removal::anonymous_volumes(&owner, &containers).await? } else { Vec::new() };
    let running = containers.iter().filter(|container| is_up(container)).map(|it| it.id.clone()).collect();
    // If a kill fails, the removal stops the container.
    let _ = change::kill_all(client, running).await;

    for (project, replicas) in by_project(&containers) {
        removal::remove_replicas(&owner, project, &replicas, RetryWindow::new(RETRY_TIMEOUT, drop)).await?;
    }
    removal::remove_anonymous(&owner, anonymous).await?;
    Ok(containers.iter().map(|container| container.id.clone()).collect())
}

/// Removes those of the `stopped` containers that belong to a Compose service, except those that are about to be
/// started or replaced. Returns the removed containers.
pub(super) async fn prune<'a>(client: &Connection, stopped: &[&'a Container]) -> Result<Vec<&'a Container>> {
    let owner = client.for_projects();
    let mut removed = Vec::new();
    for (project, mut replicas) in by_project(stopped) {
        let view = ProjectState::current(&owner, project).await?;
        let is_idle = |task: &Task| {
            let is_current =
                view.services.iter().any(|it| it.id == task.service && it.spec_version == task.spec_version);
            let restarts = task.spec.container.restart.condition != RestartCondition::No;
            let has_ended = task.status.state.is_terminal() && !(restarts && task.status.failed_to_start());
            // Removing a finished container of a run in progress would cancel the run.
            is_current && task.run.is_none() && task.is_live() && (task.intent.stopped || has_ended)
        };

        let idle: Vec<String> =
            view.tasks.iter().filter(|task| is_idle(task)).map(|task| task.id.to_string()).collect();
        replicas.retain(|container| container.task.as_ref().is_some_and(|task| idle.contains(&task.task)));
        removal::remove_replicas(&owner, project, &replicas, RetryWindow::new(RETRY_TIMEOUT, drop)).await?;
        removed.extend(replicas);
    }
    Ok(removed)
}

/// Makes a standalone container the replica whose name and labels it has, and waits until it can be started as such.
/// Does nothing for any other container.
pub async fn adopt(client: &mut Connection, name: &str) -> Result<()> {
    let container = super::inspect(client, name).await?;
    let mut labels = container.spec.as_ref().map(|spec| spec.labels.clone()).unwrap_or_default();
    labels.retain(|key, _| key.starts_with(compose_label::PREFIX));
    if container.task.is_some() || container.auto_remove || compose_label::replica_number(&labels).is_none() {
        return Ok(());
    }

    let mut owner = client.for_projects();
    let project = labels.get(compose_label::PROJECT).cloned().unwrap_or_default();
    let request = AdoptContainerRequest { name: container.name.clone(), labels, running: is_up(&container) };
    if !owner.control.adopt_container(request).await?.into_inner().adopted {
        return Ok(());
    }

    let adopted = tokio::time::timeout(ADOPTION_TIMEOUT, wait_until_adopted(&owner, &project, &container.id)).await;
    adopted.map_err(|_| Status::deadline_exceeded("the node did not prepare the container in time"))?
}

async fn wait_until_adopted(owner: &Connection, project: &str, id: &str) -> Result<()> {
    let mut watch = StateWatch::open(owner, project, RetryWindow::new(RETRY_TIMEOUT, drop)).await?;
    loop {
        let view = watch.next().await?;
        let prepared = view.tasks.iter().filter(|task| task.status.state >= TaskState::Ready);
        if prepared.filter_map(|task| task.status.container.as_ref()).any(|it| it.id.to_string() == id) {
            return Ok(());
        }
    }
}
