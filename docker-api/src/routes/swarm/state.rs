//! Reads the cluster's state, and reports errors with Docker's statuses and texts, which clients match.

use std::time::Duration;

use api::control::{GetClusterRequest, ListNetworksRequest, ListServicesRequest, ListTasksRequest};
use api::swarm::{GetSwarmRequest, GetSwarmResponse};
use api::types::NodeRole;
use model::{Cluster, Network, Node, Service, Task};
use tonic::{Code, Status};

use crate::http::{ApiError, Engine, Query, Result};
use crate::select::{self, LookupError};

const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to \
    connect this node to swarm and try again.";
const WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. \
    Please run this command on a manager node or promote the current node to a manager.";
const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
    \"docker swarm unlock\" to unlock it.";

/// The interval at which a request checks for a change that it waits for.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a removal is tried while the managers keep changing the object.
pub const REMOVE_ATTEMPTS: u32 = 10;

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::NotFound { .. } => Self::not_found(error),
            LookupError::Ambiguous { .. } => Self::bad_request(error),
        }
    }
}

pub async fn membership(engine: &mut Engine) -> Result<GetSwarmResponse> {
    Ok(engine.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner())
}

/// Fails with status 503 unless the node is an unlocked manager of a swarm.
pub async fn require_manager(engine: &mut Engine) -> Result<()> {
    match membership(engine).await? {
        swarm if swarm.cluster.is_empty() => Err(ApiError::unavailable(NO_SWARM)),
        swarm if swarm.locked => Err(ApiError::unavailable(LOCKED)),
        swarm if swarm.role() != NodeRole::Manager => Err(ApiError::unavailable(WORKER)),
        _ => Ok(()),
    }
}

/// Returns the version on which the client based its update of an object of this `kind`.
pub fn expected_version(query: &Query, kind: &str) -> Result<u64> {
    let missing = || ApiError::bad_request(format!("invalid {kind} version '': pass the object's Version.Index"));
    query.number("version")?.ok_or_else(missing)
}

pub fn out_of_sequence() -> ApiError {
    ApiError::internal("rpc error: code = Unknown desc = update out of sequence")
}

/// Converts the error of a request that changes the cluster's state.
pub fn rejected(status: Status) -> ApiError {
    match status.code() {
        Code::Aborted => out_of_sequence(),
        Code::FailedPrecondition => ApiError::bad_request(status.message()),
        _ => status.into(),
    }
}

pub fn decode<W, M: TryFrom<W, Error = api::Error>>(items: Vec<W>) -> Result<Vec<M>> {
    Ok(items.into_iter().map(M::try_from).collect::<Result<_, api::Error>>()?)
}

/// The cluster and its nodes.
pub struct Members {
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    /// The ID of the Raft leader.
    pub leader: String,
    /// The IDs of the managers that the leader cannot reach.
    pub unreachable: Vec<String>,
    pub autolock: bool,
}

pub async fn members(engine: &mut Engine) -> Result<Members> {
    require_manager(engine).await?;
    let reply = engine.control.get_cluster(GetClusterRequest {}).await?.into_inner();
    let cluster = reply.cluster.ok_or_else(|| ApiError::unavailable(NO_SWARM))?.try_into()?;
    Ok(Members {
        cluster,
        nodes: decode(reply.nodes)?,
        leader: reply.leader,
        unreachable: reply.unreachable,
        autolock: reply.autolock,
    })
}

pub async fn networks(engine: &mut Engine) -> Result<Vec<Network>> {
    decode(engine.control.list_networks(ListNetworksRequest::default()).await?.into_inner().networks)
}

/// Returns the swarm's services, including those that are being removed. The services of Compose projects are left out,
/// because Docker's clients know their tasks as plain containers.
pub async fn all_services(engine: &mut Engine) -> Result<Vec<Service>> {
    require_manager(engine).await?;
    let reply = engine.control.list_services(ListServicesRequest::default()).await?.into_inner();
    let mut services: Vec<Service> = decode(reply.services)?;
    services.retain(|service| service.spec.uses_rolling_updates());
    Ok(services)
}

/// Returns the services that clients see. As in Swarm, a removed service is gone before its tasks have stopped.
pub async fn services(engine: &mut Engine) -> Result<Vec<Service>> {
    Ok(all_services(engine).await?.into_iter().filter(|service| !service.removing).collect())
}

/// Returns the tasks of `services`. As in Swarm, the reason why a task is pending is its error.
pub async fn tasks_of(engine: &mut Engine, services: &[Service]) -> Result<Vec<Task>> {
    // An empty list would select every task.
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let services = services.iter().map(|service| service.id.to_string()).collect();
    let mut reply = engine.control.list_tasks(ListTasksRequest { stack: None, services }).await?.into_inner();
    let mut tasks: Vec<Task> = decode(reply.tasks)?;
    for task in tasks.iter_mut().filter(|task| task.status.error.is_none()) {
        task.status.error = reply.waiting.remove(&task.id.to_string());
    }
    Ok(tasks)
}

/// Finds a service by ID, name or ID prefix.
pub async fn find_service(engine: &mut Engine, name: &str) -> Result<Service> {
    Ok(select::service(&services(engine).await?, name)?.clone())
}

/// Finds a task by ID, name or ID prefix.
pub async fn find_task(engine: &mut Engine, name: &str) -> Result<Task> {
    let services = all_services(engine).await?;
    Ok(select::task(&tasks_of(engine, &services).await?, name)?.clone())
}
