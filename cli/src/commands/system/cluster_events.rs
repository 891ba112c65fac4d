//! Merges the events of all cluster nodes into one stream, together with the managers' events about cluster objects
//! such as services.

use std::collections::BTreeSet;
use std::time::Duration;

use api::node::EventsRequest;
use api::swarm::GetSwarmRequest;
use api::tunnel::MAX_TUNNELS;
pub use client::swarm_events::StreamItem;
use client::swarm_events::follow_managers;
use model::event::Filters;
use tokio::sync::mpsc;

use crate::client::Client;
use crate::clock;
use crate::error::{Error, Result};

/// The number of events that can be queued for printing.
const QUEUE_CAPACITY: usize = 64;

/// The interval for discovering new nodes and reconnecting broken streams.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The event attribute that holds the node name.
const NODE_ATTRIBUTE: &str = "node";

/// A node that events are read from.
#[derive(Clone)]
struct NodeSource {
    name: String,
    client: Client,
}

/// Streams the events of all nodes, or of those selected by the `node` filter. Returns `None` if this node is not a
/// cluster manager.
pub async fn follow(client: &Client, mut request: EventsRequest) -> Result<Option<mpsc::Receiver<StreamItem>>> {
    let wanted = request.filters.get(NODE_ATTRIBUTE).map(|nodes| nodes.values.clone());
    let mut known = BTreeSet::new();
    let Some(first) = discover_nodes(client, wanted.as_deref(), &mut known).await else { return Ok(None) };
    if let (true, Some(wanted)) = (first.is_empty(), &wanted) {
        return Err(Error::NotFound { kind: "node", name: wanted.join(", ") });
    }

    let filters = request.filters.clone().into_iter().map(|(key, values)| (key, values.values));
    let filters = Filters::new(filters.collect())?;
    request.filters.remove(NODE_ATTRIBUTE);
    let (sender, items) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(follow_managers(client.control.clone(), filters, request.clone(), sender.clone()));

    let client = client.clone();
    tokio::spawn(async move {
        let mut new = first;
        loop {
            if known.len() > MAX_TUNNELS {
                let reason =
                    format!("at most {MAX_TUNNELS} nodes can be followed: select some with --filter node=NAME");
                let status = tonic::Status::resource_exhausted(reason);
                let _ = sender.send(StreamItem::Missing(format!("{} nodes", new.len()), status)).await;
                return;
            }

            for source in new {
                tokio::spawn(source.follow(request.clone(), sender.clone()));
            }

            let is_past_until = || request.until.is_some_and(|until| until <= clock::now().0);
            if is_past_until() {
                return;
            }

            tokio::time::sleep(POLL_INTERVAL).await;
            if is_past_until() || sender.is_closed() {
                return;
            }
            new = discover_nodes(&client, wanted.as_deref(), &mut known).await.unwrap_or_default();
        }
    });
    Ok(Some(items))
}

/// Waits until the daemon refuses this client, as after a revocation. [`follow`] would reconnect forever.
pub async fn access_denied(mut client: Client) -> Error {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Err(status) = client.swarm.get_swarm(GetSwarmRequest {}).await
            && status.code() == tonic::Code::PermissionDenied
        {
            return status.into();
        }
    }
}

/// Returns the nodes that `wanted` selects and that are not in `known` yet, and adds their IDs to `known`. Returns
/// `None` if this node cannot query the cluster.
async fn discover_nodes(
    client: &Client,
    wanted: Option<&[String]>,
    known: &mut BTreeSet<String>,
) -> Option<Vec<NodeSource>> {
    let mut audit_request = client.clone();
    let reply = match wanted {
        Some(names) => audit_request.control.cluster_with_nodes(names.to_vec()).await.ok()?,
        None => audit_request.control.cluster_with_all_nodes().await.ok()?,
    };
    reply.cluster.and_then(|cluster| cluster.identity)?;

    let local_node = audit_request.local_node().await.ok()?;
    let mut sources = Vec::new();
    for node in reply.nodes {
        let name = node.description.map(|description| description.hostname).unwrap_or_default();
        let is_wanted = wanted.is_none_or(|wanted| wanted.iter().any(|wanted| *wanted == name || node.id == *wanted));
        if is_wanted && known.insert(node.id.clone()) {
            let client = if node.id == local_node { client.clone() } else { client.for_node(&node.id).ok()? };
            sources.push(NodeSource { name, client });
        }
    }
    Some(sources)
}

impl NodeSource {
    /// Forwards the node's events until the receiver is dropped. Reconnects to an unreachable node, and then also
    /// requests the events that were missed.
    async fn follow(mut self, mut request: EventsRequest, sender: mpsc::Sender<StreamItem>) {
        let start = if request.until.is_some() { 0 } else { clock::now().0 };
        let mut gap_reported = false;
        loop {
            let ended = self.read(&mut request, &sender, &mut gap_reported).await;
            let is_past_until = request.until.is_some_and(|until| until <= clock::now().0);
            let Err(error) = ended else { return };
            if !std::mem::replace(&mut gap_reported, true) {
                let sent = sender.send(StreamItem::Missing(format!("node {}", self.name), error)).await;
                if sent.is_err() {
                    return;
                }
            }

            if is_past_until || sender.is_closed() {
                return;
            }

            request.since.get_or_insert(start);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(
        &mut self,
        request: &mut EventsRequest,
        sender: &mpsc::Sender<StreamItem>,
        gap_reported: &mut bool,
    ) -> Result<(), tonic::Status> {
        let mut events = self.client.node.events(request.clone()).await?.into_inner();
        *gap_reported = false;
        while let Some(mut event) = events.message().await? {
            request.since = Some(event.at.saturating_add(1));
            event.attributes.insert(NODE_ATTRIBUTE.to_owned(), self.name.clone());
            if sender.send(StreamItem::Event(event)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }
}
