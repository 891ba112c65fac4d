//! Removes the replicas of a project's services, and their anonymous volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::Connection;
use api::client::retry::RetryWindow;
use api::control::IntentAction;
use api::node::{Container, ListVolumesRequest, WaitCondition, WaitContainerRequest};
use tonic::{Code, Status};

use super::{StateWatch, containers};
use crate::error::{Error, Result};

/// How long to wait for a stopped container to be removed. Deleting its files can be slow.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Removes individual containers of a project's services, and waits until they are gone. Running containers are stopped
/// first. Each service is scaled down accordingly, so its containers return only with the next `up`.
pub async fn remove_replicas(
    client: &Connection,
    project: &str,
    replicas: &[&Container],
    retry: RetryWindow,
) -> Result<()> {
    let tasks: Vec<String> =
        replicas.iter().filter_map(|container| Some(container.task.as_ref()?.task.clone())).collect();
    if tasks.is_empty() {
        return Ok(());
    }

    let since = crate::services::control_tasks(client, tasks.clone(), IntentAction::Remove).await?;

    let services: Vec<&str> = replicas.iter().map(|container| containers::service(container)).collect();
    let mut watch = StateWatch::open(client, project, retry).await.map_err(Error::with_detached_notice)?;
    loop {
        let view = watch.next().await.map_err(Error::with_detached_notice)?;
        let has_task = view.tasks.iter().any(|task| tasks.contains(&task.id.to_string()));
        let has_service = view.services.iter().any(|it| it.removing && services.contains(&it.spec.owner()));
        if view.version >= since && !has_task && !has_service {
            break;
        }
    }
    drop(watch);

    let ids: Vec<String> = replicas.iter().map(|container| container.id.clone()).collect();
    wait_until_unlisted(client, project, &ids).await
}

/// Waits until the node no longer lists the containers with these IDs.
pub async fn wait_until_unlisted(client: &Connection, project: &str, ids: &[String]) -> Result<()> {
    if ids.is_empty() {
        return Ok(());
    }
    wait_while_listed(client, project, |container| ids.contains(&container.id)).await
}

/// Waits until the node lists no container that `is_removed` accepts. A task disappears when its process exits, but the
/// container's files and volumes are released slightly later.
pub async fn wait_while_listed(
    client: &Connection,
    project: &str,
    is_removed: impl Fn(&Container) -> bool,
) -> Result<()> {
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let listed = containers::list(client, project, &[], true).await?;
        let left: Vec<Container> = listed.into_iter().filter(&is_removed).collect();
        if left.is_empty() {
            return Ok(());
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(Error::RemovalTimedOut(left.into_iter().map(|container| container.name).collect()));
        }
        tokio::time::timeout_at(deadline, wait_for_removal(client, left)).await.unwrap_or(Ok(()))?;
    }
}

/// Waits until the node has removed, or has failed to remove, each of these containers.
async fn wait_for_removal(client: &Connection, containers: Vec<Container>) -> Result<(), Status> {
    for container in containers {
        let request = WaitContainerRequest { container: container.id, condition: WaitCondition::Removed.into() };
        match client.node.clone().wait_container(request).await {
            Err(status) if status.code() != Code::NotFound => return Err(status),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the anonymous volumes of these containers. Call this before removing the containers.
pub async fn anonymous_volumes(client: &Connection, containers: &[&Container]) -> Result<Vec<String>, Status> {
    let ids: BTreeSet<&str> = containers.iter().map(|container| container.id.as_str()).collect();
    let volumes = client.node.clone().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let anonymous = volumes.into_iter().filter(|volume| volume.anonymous);
    let anonymous = anonymous.filter(|volume| volume.used_by.iter().any(|user| ids.contains(user.as_str())));
    Ok(anonymous.map(|volume| volume.name).collect())
}

/// Removes the anonymous volumes of deleted containers. As with `rm -v`, volumes that other containers use are kept.
pub async fn remove_anonymous(client: &Connection, volumes: Vec<String>) -> Result<(), Status> {
    for volume in volumes {
        match crate::volumes::remove(client, volume, true).await {
            Err(status) if status.code() != Code::FailedPrecondition => return Err(status),
            _ => {}
        }
    }
    Ok(())
}
