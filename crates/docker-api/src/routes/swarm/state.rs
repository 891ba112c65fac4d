//! Reads the cluster's state, and reports errors with Docker's statuses and texts, which clients match.

use std::collections::BTreeSet;
use std::time::Duration;

use api::control::{GetClusterResponse, ListTasksRequest};
use api::swarm::{GetSwarmRequest, GetSwarmResponse};
use api::types::NodeRole;
use client::Error;
use docker_types::select;
use model::{Cluster, Network, Node, Service, Task};
use tonic::Code;

use crate::http::{ApiError, Engine, Query, Result};

const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to \
    connect this node to swarm and try again.";
const WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. \
    Please run this command on a manager node or promote the current node to a manager.";
const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
    \"docker swarm unlock\" to unlock it.";

/// The interval at which a request checks for a change that it waits for.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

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
pub fn rejected(error: impl Into<Error>) -> ApiError {
    match error.into() {
        Error::Request(status) if status.code() == Code::Aborted => out_of_sequence(),
        Error::Request(status) if status.code() == Code::FailedPrecondition => ApiError::bad_request(status.message()),
        other => other.into(),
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
    decode_members(engine.control.cluster_with_all_nodes().await?)
}

/// Like [`members`], but may omit the nodes that none of `names` can refer to.
pub async fn members_named(engine: &mut Engine, names: Vec<String>) -> Result<Members> {
    require_manager(engine).await?;
    decode_members(engine.control.cluster_with_nodes(names).await?)
}

fn decode_members(reply: GetClusterResponse) -> Result<Members> {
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
    Ok(engine.control.networks().await?)
}

/// Returns the swarm's services, including those that are being removed. The services of Compose projects are left out,
/// because Docker's clients know their tasks as plain containers.
///
/// If there are `names`, may omit the services that none of them can refer to.
pub async fn services_named(engine: &mut Engine, names: Vec<String>) -> Result<Vec<Service>> {
    require_manager(engine).await?;
    let mut services = client::services::list_named(engine, &names).await?;
    services.retain(|service| service.spec.is_swarm());
    Ok(services)
}

/// Returns whether clients see a service. As in Swarm, a removed service is gone before its tasks have stopped.
pub fn is_visible(service: &Service) -> bool {
    service.spec.is_swarm() && !service.removing
}

/// Returns the services that clients see.
pub async fn services(engine: &mut Engine) -> Result<Vec<Service>> {
    Ok(services_named(engine, Vec::new()).await?.into_iter().filter(is_visible).collect())
}

/// Returns the tasks that `request` selects. As in Swarm, the reason why a task is pending is its error.
pub async fn tasks(engine: &mut Engine, request: ListTasksRequest) -> Result<Vec<Task>> {
    let mut list = engine.control.tasks(request).await?;
    for task in list.tasks.iter_mut().filter(|task| task.status.error.is_none()) {
        task.status.error = list.waiting.remove(&task.id.to_string()).map(Into::into);
    }
    Ok(list.tasks)
}

/// Finds a service by ID, name or ID prefix.
pub async fn find_service(engine: &mut Engine, name: &str) -> Result<Service> {
    let mut services = services_named(engine, vec![name.to_owned()]).await?;
    services.retain(is_visible);
    Ok(client::services::find_in_swarm(engine, services, name).await?)
}

/// Finds a task by ID, name or ID prefix.
pub async fn find_task(engine: &mut Engine, name: &str) -> Result<Task> {
    require_manager(engine).await?;
    let mut tasks = tasks(engine, ListTasksRequest { prefix: Some(name.to_owned()), ..Default::default() }).await?;
    let owners = BTreeSet::from_iter(tasks.iter().map(|task| task.service));
    let owners = services_named(engine, owners.iter().map(ToString::to_string).collect()).await?;
    let owners = BTreeSet::from_iter(owners.iter().map(|service| service.id));
    tasks.retain(|task| owners.contains(&task.service));
    Ok(select::task(&tasks, name)?.clone())
}
