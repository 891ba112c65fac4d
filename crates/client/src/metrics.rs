//! Collects the Prometheus metrics of all nodes through a manager.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::Connection;
use api::daemon::GetMetricsRequest;
use futures::StreamExt;
use model::{Node, NodeMetrics};
use tonic::Status;

/// How long all nodes together have to respond. Prometheus gives up after 10 seconds by default.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The number of nodes that are asked at a time.
const CONCURRENCY: usize = 16;

/// Returns the metrics of all nodes in the text format. A node that does not respond has only `orca_node_scraped 0`.
///
/// # Errors
/// Fails if the client may not read them, or the connected node is a worker.
pub async fn of_all_nodes(client: &Connection) -> Result<String, Status> {
    let own = client.daemon.clone().get_metrics(GetMetricsRequest {}).await?.into_inner().text;
    let own_id = client.clone().local_node().await?;
    let nodes = client.control.clone().nodes().await?;

    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let is_alone = nodes.len() == 1;
    let calls = nodes.iter().map(|node: &Node| {
        let id = node.id.to_string();
        let own = (is_alone || id == own_id).then(|| own.clone());
        let daemon = id.parse().ok().map(|id| client.for_node(id).daemon);
        async move {
            let Some(mut daemon) = daemon.filter(|_| own.is_none()) else { return own };
            let reply = tokio::time::timeout_at(deadline, daemon.get_metrics(GetMetricsRequest {})).await;
            Some(reply.ok()?.ok()?.into_inner().text)
        }
    });
    let texts: Vec<_> = futures::stream::iter(Vec::from_iter(calls)).buffered(CONCURRENCY).collect().await;

    // Two series with the same labels would be mixed up, and a worker chooses its hostname.
    let mut seen = BTreeSet::new();
    let repeated = BTreeSet::from_iter(nodes.iter().map(Node::name).filter(|name| !seen.insert(name.clone())));
    let mut all = NodeMetrics::default();
    for (node, text) in nodes.iter().zip(texts) {
        let name = Some(node.name()).filter(|name| !repeated.contains(name)).unwrap_or_else(|| node.id.to_string());
        all.add(&name, text.as_deref());
    }
    Ok(all.into_text())
}
