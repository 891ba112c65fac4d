//! Lists the containers of a project, and reads their Compose labels.

use api::client::Connection;
use api::node::{Container, ListContainersRequest};
use model::compose_label::{CONFIG_HASH, CONTAINER_NUMBER, ONE_OFF, PROJECT, SERVICE, VERSION};
use tonic::Status;

/// Returns the containers of a project, sorted by name. If `only` is not empty, returns only the containers of those
/// services. Stopped containers are included only if `all` is set.
pub async fn list(client: &Connection, project: &str, only: &[String], all: bool) -> Result<Vec<Container>, Status> {
    // Any container of an image that Compose has built has the project label, but not the config hash.
    let labels = [(PROJECT.to_owned(), project.to_owned()), (CONFIG_HASH.to_owned(), String::new())].into();
    let mut containers =
        client.node.clone().containers(ListContainersRequest { all, labels, ..Default::default() }).await?;

    containers.retain(|container| only.is_empty() || only.iter().any(|name| name == service(container)));
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(containers)
}

/// Returns the container's index within its service, or 0 for a one-off container.
pub fn replica_index(container: &Container) -> u32 {
    let labelled = || container.labels.get(CONTAINER_NUMBER).filter(|_| is_foreign(container))?.parse().ok();
    container.task.as_ref().map(|task| task.slot).or_else(labelled).unwrap_or(0)
}

/// Returns whether a container is a replica that Docker Compose has created. Ignores the labels of the image.
pub fn is_foreign(container: &Container) -> bool {
    let has_label = |key: &str| container.spec.as_ref().is_some_and(|spec| spec.labels.contains_key(key));
    container.task.is_none() && [PROJECT, SERVICE, CONFIG_HASH].into_iter().all(has_label) && !is_one_off(container)
}

/// Returns whether a container was created by `compose run`.
pub fn is_one_off(container: &Container) -> bool {
    container.labels.get(ONE_OFF).is_some_and(|value| value == "True")
}

/// Returns whether a container runs a `pre_start` hook or an init step.
pub fn is_step(container: &Container) -> bool {
    container.labels.contains_key("com.docker.compose.hook") || member(container).is_some()
}

/// Returns the name of the group member that a container runs. Ignores the labels of the image.
pub fn member(container: &Container) -> Option<&str> {
    container.spec.as_ref()?.labels.get(model::GROUP_MEMBER_LABEL).map(String::as_str)
}

/// Returns the name of the Compose service that a container belongs to.
pub fn service(container: &Container) -> &str {
    container.labels.get(SERVICE).map_or("", String::as_str)
}

/// Returns the project of a container that `up` has created for a service, or `None` for any other container. Ignores
/// the labels of the image.
pub fn project_of_replica(container: &Container) -> Option<&str> {
    let labels = &container.spec.as_ref()?.labels;
    labels.get(PROJECT).filter(|_| container.task.is_some() && labels.contains_key(VERSION)).map(String::as_str)
}
