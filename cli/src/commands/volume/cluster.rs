//! The volumes of all nodes: `orca volume ls --cluster` and `orca volume rm --cluster`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::control::{AbandonVolumeRequest, GetClusterRequest, ListClusterVolumesRequest};
use api::node::{ListVolumesRequest, Volume};
use futures::StreamExt;
use model::{ClusterVolume, Node, NodeId, NodeState};
use serde_json::json;
use template::Value;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::opts::filter::Filters;
use crate::output::format::{self, Format, Listing, natural_key};
use crate::output::human;

/// How long a node may take to measure its volumes before they are listed without a size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of nodes that are queried at a time.
const CONCURRENCY: usize = 32;

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.volumeContext",
    columns: "{{.Name}}\t{{.Node}}\t{{.Status}}\t{{.Size}}\t{{.Users}}",
    headers: &[("Name", "VOLUME NAME"), ("Users", "USED BY")],
};

/// The named local volumes of a cluster, whether or not a service uses them.
pub struct ClusterVolumes {
    nodes: BTreeMap<NodeId, Node>,
    /// Sorted by name and hostname.
    copies: Vec<ClusterVolume>,
}

impl ClusterVolumes {
    /// Combines the managers' records with the volumes that the nodes last reported.
    pub async fn fetch(client: &mut Client) -> Result<Self> {
        let nodes = client.control.get_cluster(GetClusterRequest {}).await?.into_inner().nodes;
        let nodes = nodes.into_iter().map(Node::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let records = client.control.list_cluster_volumes(ListClusterVolumesRequest {}).await?.into_inner().volumes;
        let mut copies = records.into_iter().map(ClusterVolume::try_from).collect::<Result<Vec<_>, api::Error>>()?;
        let recorded: BTreeSet<_> = copies.iter().map(|copy| (copy.node, copy.name.clone())).collect();
        for node in &nodes {
            let names = node.description.volumes.iter().map(|name| (node.id, name.clone()));
            copies.extend(names.filter(|key| !recorded.contains(key)).map(|(_, name)| ClusterVolume {
                name,
                node: node.id,
                hostname: node.name(),
                id: None,
                may_have_data: true,
                users: BTreeSet::new(),
            }));
        }
        copies.sort_by(|a, b| (natural_key(&a.name), &a.hostname).cmp(&(natural_key(&b.name), &b.hostname)));
        Ok(Self { nodes: nodes.into_iter().map(|node| (node.id, node)).collect(), copies })
    }

    /// Finds the copy of a volume on `node`, which is a hostname or an ID prefix. Without `node`, finds the only copy,
    /// or the only one that services use.
    pub fn find(&self, name: &str, node: Option<&str>) -> Result<&ClusterVolume> {
        let mut found: Vec<_> = self.copies.iter().filter(|copy| copy.name == name).collect();
        match node {
            Some(node) if found.iter().any(|copy| copy.hostname == node) => found.retain(|copy| copy.hostname == node),
            Some(node) => found.retain(|copy| copy.node.to_string().starts_with(node)),
            None if found.iter().any(|copy| !copy.users.is_empty()) => found.retain(|copy| !copy.users.is_empty()),
            None => {}
        }
        match found.as_slice() {
            [] => Err(Error::NotFound { kind: "volume", name: name.to_owned() }),
            [only] => Ok(only),
            several => {
                let nodes: Vec<_> = several.iter().map(|copy| format!("{} ({})", copy.hostname, copy.node)).collect();
                Err(Error::AmbiguousVolume { volume: name.to_owned(), nodes })
            }
        }
    }

    fn status(&self, copy: &ClusterVolume) -> &'static str {
        match self.nodes.get(&copy.node) {
            None => "node removed",
            Some(node) if node.state != NodeState::Ready => "node down",
            Some(node) if copy.id.is_some() && node.description.volume_ids.get(&copy.name) != copy.id.as_ref() => {
                "missing"
            }
            Some(_) => "available",
        }
    }

    /// Fetches the sizes and labels of the volumes. Nodes that do not respond are omitted.
    async fn details(&self, client: &Client, size: bool) -> BTreeMap<(NodeId, String), Volume> {
        let query = async |node: &Node| {
            let mut client = client.for_node(&node.id.to_string()).ok()?;
            let request = client.node.list_volumes(ListVolumesRequest { size, ..ListVolumesRequest::default() });
            let volumes = tokio::time::timeout(SIZE_TIMEOUT, request).await.ok()?.ok()?.into_inner().volumes;
            Some(volumes.into_iter().map(|volume| ((node.id, volume.name.clone()), volume)).collect::<Vec<_>>())
        };
        let nodes = self.nodes.values().filter(|it| it.state == NodeState::Ready && !it.description.volumes.is_empty());
        let replies: Vec<_> = futures::stream::iter(nodes.map(query)).buffer_unordered(CONCURRENCY).collect().await;
        replies.into_iter().flatten().flatten().collect()
    }
}

fn users(copy: &ClusterVolume) -> String {
    copy.users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Lists each copy of a named local volume, with its node, size and users.
pub async fn list(client: &mut Client, filters: &Filters, format: Format, quiet: bool) -> Result<()> {
    let dangling = filters.bool_value("dangling")?;
    let cluster = ClusterVolumes::fetch(client).await?;
    let mut details = cluster.details(client, !quiet).await;
    let mut rows = Vec::new();
    for copy in &cluster.copies {
        let Volume { labels, size, used_by, .. } = details.remove(&(copy.node, copy.name.clone())).unwrap_or_default();
        let is_selected = dangling.is_none_or(|wanted| (copy.users.is_empty() && used_by.is_empty()) == wanted)
            && filters.any("driver", |wanted| wanted == "local")
            && filters.matches("name", &copy.name)
            && filters.matches_labels(&labels);
        let row = json!({
            "Driver": "local",
            "Labels": format::labels(&labels),
            "Name": copy.name,
            "Node": copy.hostname,
            "NodeID": copy.node,
            "Size": size.map_or_else(|| "N/A".to_owned(), human::total_size),
            "Status": cluster.status(copy),
            "Users": users(copy),
        });
        rows.extend(is_selected.then(|| Value::row(&row, labels)));
    }
    LISTING.print(&if quiet && format == Format::Table { Format::Template("{{.Name}}".into()) } else { format }, &rows)
}

/// Makes the cluster forget a copy of a volume. Its files stay on the node.
pub async fn abandon(client: &mut Client, name: &str, node: Option<&str>, accept_data_loss: bool) -> Result<()> {
    let copy = ClusterVolumes::fetch(client).await?.find(name, node)?.clone();
    if !accept_data_loss {
        return Err(Error::DataLossNotAccepted { volume: copy.name, node: copy.hostname });
    }
    client.control.abandon_volume(AbandonVolumeRequest { name: copy.name, node: copy.node.to_string() }).await?;
    Ok(())
}
