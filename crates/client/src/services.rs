//! Finds, creates, changes and removes services, singly or as a stack.

use api::client::Connection;
use api::control::{
    ApplyPlanRequest, ApplyPlanResponse, ApplyStackRequest, ApplyStackResponse, ControlTasksRequest,
    CreateServiceRequest, CreateServiceResponse, IntentAction, ListServicesRequest, PauseScheduleRequest,
    RebalanceRequest, RebalanceResponse, RemoveServiceRequest, RemoveStackRequest, RollbackStackRequest,
    RollbackStackResponse, RunJobRequest, RunJobResponse, UpdateServiceRequest, UpdateServiceResponse,
};
use docker_types::select::{self, LookupError};
use model::{Service, ServiceSpec};
use tonic::Status;

use crate::error::{Error, Result};
use crate::private_images::RegistryCredentials;
use crate::retry::ConflictRetries;

/// Returns at least the services that `names` can refer to, or all services if there are no names.
pub async fn list_named(client: &mut Connection, names: &[impl ToString]) -> Result<Vec<Service>> {
    let names = names.iter().map(ToString::to_string).collect();
    Ok(client.control.services(ListServicesRequest { names, ..Default::default() }).await?)
}

/// Fetches a service by name, ID or ID prefix.
pub async fn fetch(client: &mut Connection, name: &str) -> Result<Service> {
    let services = list_named(client, &[name]).await?;
    Ok(select::service(&services, name)?.clone())
}

/// Like [`fetch`], but leaves out the services of Compose projects, as [`find_in_swarm`] does.
pub async fn fetch_in_swarm(client: &mut Connection, name: &str) -> Result<Service> {
    let services = list_named(client, &[name]).await?;
    find_in_swarm(client, services, name).await
}

/// Finds a service by name, ID or ID prefix among those of `services` that do not belong to a Compose project.
///
/// # Errors
/// Returns [`Error::ProjectService`] if only a project of the connected node has such a service.
pub async fn find_in_swarm(client: &Connection, mut services: Vec<Service>, name: &str) -> Result<Service> {
    services.retain(|service| !service.spec.belongs_to_node());
    let missing = match select::service(&services, name) {
        Err(missing @ LookupError::NotFound { .. }) => missing,
        found => return Ok(found?.clone()),
    };

    if let Some((service, member)) = crate::groups::find_member(client, name).await {
        return Err(Error::GroupMember { name: name.to_owned(), service: service.spec.name.clone(), member });
    }

    // In a swarm, the node's projects have their own manager.
    let mut projects = client.for_projects();
    let is_project = fetch(&mut projects, name).await.is_ok_and(|service| service.spec.belongs_to_node());
    Err(if is_project { Error::ProjectService(name.to_owned()) } else { missing.into() })
}

/// Derives a service name from the image name, and appends a number if that name is already in use.
pub async fn generate_name(client: &mut Connection, image: &str) -> Result<String> {
    let image = image.split('@').next().unwrap_or_default();
    let last = image.rsplit('/').next().unwrap_or_default();
    let base: String =
        last.split(':').next().unwrap_or_default().chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
    let base = if base.is_empty() { "service".to_owned() } else { base };

    let services = client.control.services(ListServicesRequest::default()).await?;
    let taken = |name: &str| services.iter().any(|service| service.spec.name == name);
    let mut names = (1..).map(|number| if number == 1 { base.clone() } else { format!("{base}-{number}") });
    Ok(names.find(|name| !taken(name)).unwrap_or(base))
}

/// Creates a service. Does not wait for its tasks.
pub async fn create(
    client: &mut Connection,
    spec: ServiceSpec,
    registry_credentials: RegistryCredentials,
) -> Result<CreateServiceResponse, Status> {
    create_with(client, CreateServiceRequest { spec: Some(spec.into()), registry_credentials, allow_public: false })
        .await
}

/// Like [`create`], with all options of the request.
pub async fn create_with(
    client: &mut Connection,
    request: CreateServiceRequest,
) -> Result<CreateServiceResponse, Status> {
    // The managers report a spec that cannot be decoded.
    if let Some(spec) = request.spec.clone().and_then(|spec| ServiceSpec::try_from(spec).ok()) {
        crate::volume_sources::check(client, &[spec]).await?;
    }
    Ok(client.control.create_service(request).await?.into_inner())
}

/// Builds the request that replaces the spec of this version of `service`.
pub fn update_request(service: &Service, spec: ServiceSpec) -> UpdateServiceRequest {
    UpdateServiceRequest { spec: Some(spec.into()), ..empty_request(service) }
}

/// Builds the request that returns this version of `service` to its previous spec.
pub fn rollback_request(service: &Service) -> UpdateServiceRequest {
    UpdateServiceRequest { rollback: true, ..empty_request(service) }
}

/// Builds the request that promotes the canary of this version of `service`.
pub fn promote_request(service: &Service) -> UpdateServiceRequest {
    UpdateServiceRequest { promote: true, ..empty_request(service) }
}

fn empty_request(service: &Service) -> UpdateServiceRequest {
    UpdateServiceRequest {
        service: service.id.to_string(),
        expected_version: service.meta.version,
        ..Default::default()
    }
}

/// Updates a service. The caller decides whether its change still applies after a version conflict.
pub async fn update(client: &mut Connection, request: UpdateServiceRequest) -> Result<UpdateServiceResponse, Status> {
    if let Some(spec) = request.spec.clone().and_then(|spec| ServiceSpec::try_from(spec).ok()) {
        crate::volume_sources::check_update(client, spec).await?;
    }
    Ok(client.control.update_service(request).await?.into_inner())
}

/// Sends a request that was built for `service`, and retries on a version conflict.
///
/// # Errors
/// Returns the conflict if the spec has changed or cannot be read again. If another client has just rolled back, a
/// second rollback would undo that.
pub async fn update_unless_changed(
    client: &mut Connection,
    service: &Service,
    mut request: UpdateServiceRequest,
) -> Result<UpdateServiceResponse, Status> {
    let mut retries = ConflictRetries::default();
    loop {
        let conflict = match update(client, request.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(status) if retries.should_retry(&status) => status,
            Err(status) => return Err(status),
        };

        let current = fetch(client, &request.service).await;
        match current {
            Ok(current) if current.spec == service.spec => request.expected_version = current.meta.version,
            _ => return Err(conflict),
        }
    }
}

/// Removes a service, and retries on a version conflict. Does not wait for its tasks to stop.
pub async fn remove(client: &mut Connection, service: &Service) -> Result<()> {
    let id = service.id.to_string();
    let mut expected_version = service.meta.version;
    let mut retries = ConflictRetries::default();

    loop {
        let reply = client.control.remove_service(RemoveServiceRequest { service: id.clone(), expected_version }).await;
        match reply {
            Ok(_) => return Ok(()),
            Err(status) if retries.should_retry(&status) => expected_version = fetch(client, &id).await?.meta.version,
            Err(status) => return Err(status.into()),
        }
    }
}

/// Starts a run of a job.
pub async fn run_job(client: &Connection, request: RunJobRequest) -> Result<RunJobResponse, Status> {
    Ok(client.control.clone().run_job(request).await?.into_inner())
}

/// Pauses or resumes a job's schedule. Returns the state version that includes the change.
pub async fn set_paused(client: &Connection, job: &Service, paused: bool) -> Result<u64, Status> {
    let request = PauseScheduleRequest { service: job.id.to_string(), paused };
    Ok(client.control.clone().pause_schedule(request).await?.into_inner().version)
}

/// Applies `action` to the tasks with these IDs. Returns the state version that includes the request.
pub async fn control_tasks(client: &Connection, tasks: Vec<String>, action: IntentAction) -> Result<u64, Status> {
    let request = ControlTasksRequest { tasks, action: action.into() };
    Ok(client.control.clone().control_tasks(request).await?.into_inner().version)
}

/// Deploys a stack or a project. Does not wait for its services.
pub async fn apply_stack(client: &Connection, request: ApplyStackRequest) -> Result<ApplyStackResponse, Status> {
    Ok(client.control.clone().apply_stack(request).await?.into_inner())
}

/// Returns a stack to an earlier release, unless one of its images is known to be gone.
pub async fn rollback_stack(
    client: &Connection,
    request: RollbackStackRequest,
) -> Result<RollbackStackResponse, Status> {
    // A lookup that fails must not prevent a rollback.
    if let Ok(Some(image)) = crate::releases::lost_image(client, &request).await {
        return Err(Status::failed_precondition(format!(
            "cannot roll back stack {}: no reachable node or registry has the image {image}; choose another release, \
             or deploy that release's source with --build",
            request.stack
        )));
    }

    Ok(client.control.clone().rollback_stack(request).await?.into_inner())
}

/// Removes these services of a stack or a project, or all of it if none are given. Returns the new state version.
pub async fn remove_stack(client: &Connection, stack: &str, services: Vec<String>) -> Result<u64, Status> {
    let request = RemoveStackRequest { stack: stack.to_owned(), services };
    Ok(client.control.clone().remove_stack(request).await?.into_inner().version)
}

/// Makes exactly the changes of a saved plan, or none.
pub async fn apply_plan(client: &mut Connection, saved: Vec<u8>) -> Result<ApplyPlanResponse, Status> {
    Ok(client.control.apply_plan(ApplyPlanRequest { saved }).await?.into_inner())
}

/// Starts moving tasks of the services with these IDs, or of all, to less loaded nodes. `plan` only lists the moves.
pub async fn rebalance(client: &mut Connection, ids: Vec<String>, plan: bool) -> Result<RebalanceResponse, Status> {
    Ok(client.control.rebalance(RebalanceRequest { services: ids, plan }).await?.into_inner())
}
