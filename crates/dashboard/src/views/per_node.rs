//! Sends a request to many nodes, for data that the managers do not have.

use std::time::Duration;

use api::client::Connection;
use futures::StreamExt;
use model::NodeState;
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use crate::app::App;
use crate::cluster::Snapshot;
use crate::error::{ApiError, Result};

const CONCURRENT_NODES: usize = 16;
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// Shorter than the timeout of a polled view, so that the responses that did arrive are shown.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(25);

/// A node that requests can be addressed to.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "NodeTarget"))]
pub struct Target {
    pub id: String,
    pub name: String,
    /// Whether the dashboard is connected to this node.
    pub local: bool,
    pub down: bool,
}

/// A node whose data is missing from a view.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct MissingNode {
    pub node: String,
    pub reason: String,
}

/// Returns the nodes of the cluster. Without the cluster state, as on a worker, returns only the connected node.
pub fn targets(snapshot: &Snapshot) -> Vec<Target> {
    if snapshot.require().is_err() {
        let id = snapshot.local_node.map(|id| id.to_string()).unwrap_or_default();
        return vec![Target { id, name: "this node".into(), local: true, down: false }];
    }
    let targets = snapshot.nodes().map(|node| {
        let local = snapshot.local_node == Some(node.id);
        Target { id: node.id.to_string(), name: node.name(), local, down: !local && node.state == NodeState::Down }
    });
    targets.collect()
}

/// Returns clients for the node with this ID, or for the connected node if `id` is empty.
///
/// # Errors
/// Fails if the node is unknown or down, without waiting for a tunnel to time out.
pub fn connect(app: &App, id: &str) -> Result<Connection> {
    match targets(&app.cluster.snapshot()).into_iter().find(|target| target.id == id) {
        Some(target) if target.down => Err(ApiError::unavailable(format!("node {} is down", target.name))),
        None if !id.is_empty() => Err(ApiError::not_found(format!("no such node: {id}"))),
        _ => app.client_for(id),
    }
}

/// Sends a request to each target. Returns the responses and the nodes that gave none, both sorted by node name.
pub async fn ask_nodes<T, F>(
    app: &App,
    targets: Vec<Target>,
    ask: impl Fn(Connection, &Target) -> F,
) -> (Vec<(Target, T)>, Vec<MissingNode>)
where
    F: Future<Output = Result<T>>,
{
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let mut requests = Vec::new();
    for target in targets {
        let request = app.client_for(&target.id).map(|client| ask(client, &target));
        requests.push(await_response(target, request, deadline));
    }

    let mut results: Vec<_> = futures::stream::iter(requests).buffer_unordered(CONCURRENT_NODES).collect().await;
    results.sort_by(|(a, _), (b, _)| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let mut responses = Vec::new();
    let mut missing = Vec::new();
    for (target, result) in results {
        match result {
            Ok(response) => responses.push((target, response)),
            Err(error) => missing.push(MissingNode { node: target.name, reason: error.message }),
        }
    }
    (responses, missing)
}

async fn await_response<T>(
    target: Target,
    request: Result<impl Future<Output = Result<T>>>,
    deadline: Instant,
) -> (Target, Result<T>) {
    let result = match request {
        _ if target.down => Err(ApiError::unavailable("the node is down")),
        Ok(request) => timeout_at(deadline.min(Instant::now() + NODE_TIMEOUT), request)
            .await
            .unwrap_or_else(|_| Err(ApiError::unavailable("the node did not respond"))),
        Err(error) => Err(error),
    };
    (target, result)
}
