//! The containers of the nodes. They are polled, because the managers do not know standalone containers.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::Connection;
use api::node::{Container, InspectContainerRequest, ListContainersRequest, MountPoint};
use api::types::PortSpec;
use docker_types::convert::{human, summary};
use explain::container_health::container_health;
use model::Timestamp;
use serde::Serialize;

use super::per_node::{self, MissingNode, Target};
use super::rows::{Health, millis};
use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

/// The time between two requests to a node.
pub const INTERVAL: Duration = Duration::from_secs(4);
/// A larger cluster is listed one node at a time, because each request costs the leader a tunnel.
const MAX_NODES_AT_ONCE: usize = 10;
/// The largest response that is accepted from a node, in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The containers of one node, or of all nodes.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ContainerList {
    nodes: Vec<Target>,
    /// The ID of the listed node, or `None` if all nodes are listed.
    selected: Option<String>,
    can_list_all: bool,
    containers: Vec<ContainerRow>,
    missing: Vec<MissingNode>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct ContainerRow {
    id: String,
    name: String,
    node: Target,
    image: String,
    state: &'static str,
    health_check: &'static str,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    /// The state, or a more specific word such as `unhealthy`.
    status: String,
    exit_code: Option<i32>,
    service: Option<String>,
    task: Option<String>,
    ports: Vec<String>,
    created_at: Option<i64>,
}

/// The page of one container.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ContainerDetail {
    #[serde(flatten)]
    row: ContainerRow,
    command: String,
    user: Option<String>,
    started_at: Option<i64>,
    finished_at: Option<i64>,
    restarts: u32,
    oom_killed: bool,
    error: Option<String>,
    health_output: Option<String>,
    /// The names of the environment variables. Their values often contain credentials.
    variables: Vec<String>,
    labels: BTreeMap<String, String>,
    networks: Vec<Network>,
    mounts: Vec<Mount>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Network {
    name: String,
    addresses: Vec<String>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct Mount {
    kind: String,
    source: String,
    target: String,
    read_only: bool,
}

/// Lists the containers of `node`. Without one, lists all nodes of a small cluster, or else the connected node.
pub async fn list(app: App, node: Option<String>) -> Result<ContainerList> {
    let mut nodes = known_nodes(&app).await;
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let can_list_all = nodes.len() <= MAX_NODES_AT_ONCE;
    let selected = node.or((!can_list_all).then(String::new)).map(|node| find_node(&nodes, &node)).transpose()?;
    let targets = selected.clone().map_or_else(|| nodes.clone(), |node| vec![node]);
    let ask = |client, node: &Target| rows(client, node.clone(), app.clone());
    let (responses, missing) = per_node::ask_nodes(&app, targets, ask).await;
    let containers = responses.into_iter().flat_map(|(_, rows)| rows).collect();
    Ok(ContainerList { nodes, selected: selected.map(|node| node.id), can_list_all, containers, missing })
}

async fn rows(client: Connection, node: Target, app: App) -> Result<Vec<ContainerRow>> {
    let request = ListContainersRequest { all: true, ..ListContainersRequest::default() };
    let response = client.node.max_decoding_message_size(MAX_RESPONSE_BYTES).list_containers(request).await?;
    let snapshot = app.cluster.snapshot();
    Ok(response.get_ref().containers.iter().map(|container| row(&snapshot, node.clone(), container)).collect())
}

/// Inspects a container by name or ID. `node` is a name, an ID, or empty for the connected node.
pub async fn inspect(app: &App, node: &str, container: &str) -> Result<(Target, Container)> {
    let node = find_node(&known_nodes(app).await, node)?;
    let mut client = per_node::connect(app, &node.id)?.node.max_decoding_message_size(MAX_RESPONSE_BYTES);
    let request = InspectContainerRequest { container: container.to_owned(), size: false };
    Ok((node, client.inspect_container(request).await?.into_inner()))
}

/// Describes the container that [`inspect`] finds.
pub async fn detail(app: App, node: String, id: String) -> Result<ContainerDetail> {
    let (node, mut container) = inspect(&app, &node, &id).await?;
    let row = row(&app.cluster.snapshot(), node, &container);
    let mode =
        summary::addressless_network(&container).map(|name| Network { name: name.into(), addresses: Vec::new() });
    let networks = container.attachments.into_iter().map(|it| Network { name: it.network, addresses: it.addresses });
    let spec = container.spec.unwrap_or_default();
    let status = container.status.unwrap_or_default();

    Ok(ContainerDetail {
        row,
        command: human::command_line(&container.args),
        user: spec.user,
        started_at: millis(Timestamp(status.started_at)),
        finished_at: millis(Timestamp(status.finished_at)),
        restarts: status.restart_count,
        oom_killed: status.oom_killed,
        error: container.error,
        health_output: container.health_log.pop().map(|result| result.output),
        variables: spec.env.into_keys().collect(),
        labels: container.labels,
        networks: networks.chain(mode).collect(),
        mounts: container.mounts.into_iter().map(mount).collect(),
    })
}

/// Returns the nodes, once the first attempt to load the cluster state has ended.
async fn known_nodes(app: &App) -> Vec<Target> {
    let _ = app.cluster.subscribe().wait_for(|snapshot| !snapshot.is_connecting()).await;
    per_node::targets(&app.cluster.snapshot())
}

fn find_node(nodes: &[Target], wanted: &str) -> Result<Target> {
    // IDs come first, because a worker chooses its own name.
    let by_id = nodes.iter().find(|node| node.id == wanted || wanted.is_empty() && node.local);
    let found = by_id.or_else(|| nodes.iter().find(|node| node.name == wanted));
    found.cloned().ok_or_else(|| ApiError::not_found(format!("no such node: {wanted}")))
}

fn row(snapshot: &Snapshot, node: Target, container: &Container) -> ContainerRow {
    let status = container.status.clone().unwrap_or_default();
    let (health, word) = container_health(&status);
    let task = container.task.as_ref();
    ContainerRow {
        id: container.id.clone(),
        name: container.name.clone(),
        node,
        image: container.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default(),
        state: summary::state(&status),
        health_check: summary::health(&status),
        health,
        status: word,
        exit_code: status.exit_code,
        service: task.and_then(|task| snapshot.find_service(&task.service)).map(|service| service.spec.name.clone()),
        task: task.map(|task| task.task.clone()),
        ports: container.ports.iter().filter_map(port).collect(),
        created_at: millis(Timestamp(container.created_at)),
    }
}

fn port(port: &PortSpec) -> Option<String> {
    let host = port.host_ip.as_deref().unwrap_or("*");
    Some(format!("{host}:{}->{}/{}", port.published?, port.target, summary::protocol(port)))
}

fn mount(MountPoint { kind, name, driver: _, source, target, read_only }: MountPoint) -> Mount {
    Mount { kind, source: if name.is_empty() { source } else { name }, target, read_only }
}
