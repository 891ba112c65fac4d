//! Changes containers through their node alone. [`lifecycle`](super::lifecycle) and
//! [`compose_owned`](super::compose_owned) also notify the managers if the container belongs to a service.

use std::time::Duration;

use api::client::Connection;
use api::node::{
    CreateContainerRequest, CreateContainerResponse, ExecStart, KillContainerRequest, PauseContainerRequest,
    RemoveContainerRequest, RemoveLinkRequest, RenameContainerRequest, ResizeContainerRequest, RestartContainerRequest,
    StartContainerRequest, StopContainerRequest, TerminalSize, UnpauseContainerRequest, UpdateContainerRequest,
};
use api::types::ContainerPhase;
use docker_types::convert::nanos;
use docker_types::convert::summary::phase;
use futures::future::join_all;
use tonic::{Code, Status};

use super::list::inspect;

type Result<T = ()> = std::result::Result<T, Status>;

/// Creates a container from an image that the node has.
pub async fn create(client: &Connection, request: CreateContainerRequest) -> Result<CreateContainerResponse> {
    let name = request.name.clone().unwrap_or_default();
    match client.node.clone().create_container(request).await {
        Ok(created) => Ok(created.into_inner()),
        Err(status) => Err(explain_name_conflict(client, &name, status).await),
    }
}

/// Gives a name conflict Docker's wording, from which clients extract the other container's ID.
async fn explain_name_conflict(client: &Connection, name: &str, status: Status) -> Status {
    if status.code() != Code::AlreadyExists {
        return status;
    }
    let Ok(holder) = inspect(&mut client.clone(), name.trim_start_matches('/')).await else { return status };
    Status::already_exists(format!(
        "Conflict. The container name \"/{}\" is already in use by container \"{}\". You have to remove (or rename) that container to be able to reuse that name.",
        holder.name, holder.id
    ))
}

/// Starts a container.
pub async fn start(client: &Connection, container: String) -> Result {
    client.node.clone().start_container(StartContainerRequest { container }).await.map(drop)
}

/// Stops a container and waits until it has exited. `grace` and `signal` override its own settings.
pub async fn stop(client: &Connection, container: String, grace: Option<Duration>, signal: Option<String>) -> Result {
    let request = StopContainerRequest { container, timeout: grace.map(nanos), signal };
    client.node.clone().stop_container(request).await.map(drop)
}

/// Stops containers concurrently, and skips those that have exited or are gone.
pub async fn stop_all(client: &Connection, ids: Vec<String>, grace: Option<Duration>) -> Result {
    ignore_exited(join_all(ids.into_iter().map(|id| stop(client, id, grace, None))).await)
}

/// Stops a container as [`stop`] does, and starts it again.
pub async fn restart(client: &Connection, id: String, grace: Option<Duration>, signal: Option<String>) -> Result {
    let request = RestartContainerRequest { container: id, timeout: grace.map(nanos), signal };
    client.node.clone().restart_container(request).await.map(drop)
}

/// Sends a signal to a container's main process.
pub async fn kill(client: &Connection, container: String, signal: String) -> Result {
    client.node.clone().kill_container(KillContainerRequest { container, signal }).await.map(drop)
}

/// Sends SIGKILL to containers concurrently, and skips those that have exited or are gone.
pub async fn kill_all(client: &Connection, ids: Vec<String>) -> Result {
    ignore_exited(join_all(ids.into_iter().map(|id| kill(client, id, "SIGKILL".into()))).await)
}

/// Freezes a container's processes.
pub async fn pause(client: &Connection, container: String) -> Result {
    client.node.clone().pause_container(PauseContainerRequest { container }).await.map(drop)
}

/// Resumes a paused container.
pub async fn unpause(client: &Connection, container: String) -> Result {
    client.node.clone().unpause_container(UnpauseContainerRequest { container }).await.map(drop)
}

/// Gives a container a new name.
pub async fn rename(client: &Connection, container: String, name: String) -> Result {
    let request = RenameContainerRequest { container, name: name.clone() };
    let Err(status) = client.node.clone().rename_container(request).await else { return Ok(()) };
    Err(explain_name_conflict(client, &name, status).await)
}

/// Changes a container's limits and restart policy, and returns the warnings.
pub async fn update(client: &Connection, request: UpdateContainerRequest) -> Result<Vec<String>> {
    Ok(client.node.clone().update_container(request).await?.into_inner().warnings)
}

/// Removes a container. `force` kills it first, and `volumes` also removes its anonymous volumes.
pub async fn remove(client: &Connection, container: String, force: bool, volumes: bool) -> Result {
    let request = RemoveContainerRequest { container: container.clone(), force, volumes };
    let Err(status) = client.node.clone().remove_container(request).await else { return Ok(()) };
    if force || status.code() != Code::FailedPrecondition {
        return Err(status);
    }

    // Clients match Docker's wording.
    let Ok(container) = inspect(&mut client.clone(), &container).await else { return Err(status) };
    let state = match phase(&container) {
        ContainerPhase::Paused => "paused and must be unpaused first",
        ContainerPhase::Running => "running: stop the container before removing or force remove",
        ContainerPhase::Restarting => "restarting: stop the container before removing or force remove",
        _ => return Err(status),
    };
    Err(Status::failed_precondition(format!("cannot remove container \"/{}\": container is {state}", container.name)))
}

/// Removes the link `CONTAINER/ALIAS`.
pub async fn remove_link(client: &Connection, link: String) -> Result {
    client.node.clone().remove_link(RemoveLinkRequest { link }).await.map(drop)
}

/// Returns the first error that does not mean that a container has already exited or been removed.
pub fn ignore_exited<T>(results: Vec<Result<T>>) -> Result {
    let mut failures = results.into_iter().filter_map(|result| result.err());
    failures.find(|status| !matches!(status.code(), Code::NotFound | Code::FailedPrecondition)).map_or(Ok(()), Err)
}

/// Creates an exec without starting it, and returns its ID.
pub async fn create_exec(client: &mut Connection, exec: ExecStart) -> Result<String> {
    Ok(client.node.create_exec(exec).await?.into_inner().id)
}

/// Resizes the terminal of a container's main process.
pub async fn resize(client: &mut Connection, container: String, size: TerminalSize) -> Result {
    client.node.resize_container(ResizeContainerRequest { container, size: Some(size) }).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_and_kill_ignore_errors_only_for_exited_or_removed_containers() {
        let harmless = || vec![Ok(()), Err(Status::not_found("removed")), Err(Status::failed_precondition("exited"))];
        ignore_exited(harmless()).unwrap();
        for code in [Code::Internal, Code::Unavailable, Code::PermissionDenied, Code::DeadlineExceeded] {
            let mut results = harmless();
            results.push(Err(Status::new(code, "failed")));
            assert_eq!(ignore_exited(results).unwrap_err().code(), code);
        }
    }
}
