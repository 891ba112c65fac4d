//! Collects the audit logs that the nodes keep of their local changes and denied requests.

use std::time::Duration;

use api::types::AuditEvent;
use futures::StreamExt;
use model::{Node, NodeState, Timestamp};

use crate::client::Client;
use crate::error::Result;

const CONCURRENT_NODES: usize = 16;
const NODE_TIMEOUT: Duration = Duration::from_secs(30);

/// An event, and the name of the node that recorded it. The name is empty for the cluster's own events.
pub type NodeEvent = (String, AuditEvent);

/// Reads the log of the node that `client` addresses.
pub async fn read_node(mut client: Client, name: &str, since: Timestamp) -> Result<Vec<NodeEvent>> {
    let events = explain::node_audit::read(&mut client, since).await?;
    Ok(events.into_iter().map(|event| (name.to_owned(), event)).collect())
}

/// Reads the logs of all nodes through a manager. Prints a warning for each node that cannot be read.
pub async fn read_nodes(client: &mut Client, since: Timestamp) -> Result<Vec<NodeEvent>> {
    let nodes = client.control.nodes().await?;
    let here = client.local_node().await?;
    let name_of = |id: &str| nodes.iter().find(|node| node.id.to_string() == id).map_or(id.to_owned(), Node::name);
    let mut events = read_node(client.clone(), &name_of(&here), since).await?;
    let others = nodes.iter().filter(|node| node.id.to_string() != here);
    let reads: Vec<_> = others.map(|node| read_other(client, node, since)).collect();
    events.extend(futures::stream::iter(reads).buffer_unordered(CONCURRENT_NODES).concat().await);
    for target in events.iter_mut().filter_map(|(_, event)| event.attributes.get_mut("target")) {
        *target = name_of(target);
    }
    Ok(events)
}

async fn read_other(client: &Client, node: &Node, since: Timestamp) -> Vec<NodeEvent> {
    let name = node.name();
    let read = async { read_node(client.for_node(&node.id.to_string())?, &name, since).await };
    let reason = match node.state {
        NodeState::Down => "the node is down".to_owned(),
        _ => match tokio::time::timeout(NODE_TIMEOUT, read).await {
            Ok(Ok(events)) => return events,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the node did not respond".to_owned(),
        },
    };

    eprintln!("WARNING: the local changes and denials of node {name} are missing: {reason}");
    Vec::new()
}
