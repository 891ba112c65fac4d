//! The volumes of all nodes: `orca volume ls --cluster` and `orca volume rm --cluster`.

use std::collections::BTreeMap;
use std::time::Duration;

use api::node::{ListVolumesRequest, Volume};
use docker_types::filters::Filters;
use explain::volumes::ClusterVolumes;
use futures::StreamExt;
use model::{ClusterVolume, Node, NodeId, NodeRole, NodeState};
use serde_json::json;
use template::Value;

use crate::client::Client;
use crate::commands::cluster_volumes::find_copy;
use crate::commands::node;
use crate::error::{Error, Result};
use crate::output::format::{self, Format, Listing};
use crate::output::{human, options};

/// How long a node may take to measure its volumes before they are listed without a size.
const SIZE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of nodes that are queried at a time.
const CONCURRENCY: usize = 32;

const LISTING: Listing<'_> = Listing {
    kind: "*formatter.volumeContext",
    columns: "{{.Name}}\t{{.Node}}\t{{.Status}}\t{{.Size}}\t{{.Users}}\t{{.Standby}}",
    headers: &[("Name", "VOLUME NAME"), ("Users", "USED BY")],
};

/// Fetches the sizes and labels of the volumes. Nodes that do not respond are omitted.
async fn details(cluster: &ClusterVolumes, client: &Client, size: bool) -> BTreeMap<(NodeId, String), Volume> {
    let query = async |node: &Node| {
        let mut client = client.for_node(&node.id.to_string()).ok()?;
        let request = client.node.list_volumes(ListVolumesRequest { size, ..ListVolumesRequest::default() });
        let volumes = tokio::time::timeout(SIZE_TIMEOUT, request).await.ok()?.ok()?.into_inner().volumes;
        Some(volumes.into_iter().map(|volume| ((node.id, volume.name.clone()), volume)).collect::<Vec<_>>())
    };
    let nodes = cluster.nodes.values().filter(|it| it.state == NodeState::Ready && !it.description.volumes.is_empty());
    let replies: Vec<_> = futures::stream::iter(nodes.map(query)).buffer_unordered(CONCURRENCY).collect().await;
    replies.into_iter().flatten().flatten().collect()
}

/// The flag that selects the node of a volume.
#[derive(Debug, clap::Args)]
pub struct NodeArg {
    /// Node that has the volume: ID, hostname, or self (default: on a manager, the node is looked up)
    #[arg(long)]
    node: Option<String>,
}

impl NodeArg {
    /// Returns a client for the node that has `volume`. Without such a node, returns `client`.
    pub async fn locate(&self, client: Client, volume: Option<&str>) -> Result<Client> {
        self.locate_if(client, volume, |_| true).await
    }

    /// Like [`locate`](Self::locate), for sending data. Any worker can claim to have a volume, so another node is
    /// chosen only if a service uses the volume there.
    pub async fn locate_for_upload(&self, client: Client, volume: &str) -> Result<Client> {
        self.locate_if(client, Some(volume), |copy| !copy.users.is_empty()).await
    }

    async fn locate_if(
        &self,
        mut client: Client,
        volume: Option<&str>,
        is_trusted: fn(&ClusterVolume) -> bool,
    ) -> Result<Client> {
        let volume = match (self.node.as_deref(), volume) {
            (Some("self"), _) | (None, None) => return Ok(client),
            (Some(name), _) => return Ok(node::connect_to(&mut client, name).await?.0),
            (None, Some(volume)) => volume,
        };

        let own = client.swarm.get_swarm(api::swarm::GetSwarmRequest {}).await?.into_inner();
        let is_here =
            client.node.inspect_volume(api::node::InspectVolumeRequest { volume: volume.into() }).await.is_ok();
        let is_worker = NodeRole::from(own.role()) == NodeRole::Worker;
        if own.cluster.is_empty() || is_worker && is_here {
            return Ok(client);
        } else if is_worker {
            let reason = format!(
                "this worker has no volume {volume}: run the command on a manager, or import it here with `--node self`"
            );
            return Err(Error::Local { action: "look up volumes on other nodes", reason });
        }

        let cluster = ClusterVolumes::fetch(&mut client).await.map_err(|status| Error::Local {
            action: "find the node of the volume (select this node with `--node self`)",
            reason: api::client::status_message(&status),
        })?;
        let copy = match find_copy(&cluster, volume, None) {
            Ok(copy) if copy.node.to_string() != own.node => copy,
            Ok(_) | Err(Error::NotFound { .. }) => return Ok(client),
            Err(error) => return Err(error),
        };

        // A user who has a volume of that name on this node may mean that one.
        if is_here {
            return Err(Error::AmbiguousVolume {
                volume: volume.into(),
                nodes: vec!["self".into(), copy.hostname.clone()],
            });
        }

        // The record of a lost copy outlives its node.
        if !cluster.nodes.contains_key(&copy.node) {
            return Ok(client);
        }

        if !is_trusted(copy) {
            let reason = format!(
                "{0} has a volume named {volume} that no service uses: add `--node {0}` or `--node self`",
                copy.hostname
            );
            return Err(Error::Local { action: "choose a node", reason });
        }
        client.for_node(&copy.node.to_string())
    }
}

/// Lists each copy of a named local volume, with its node, size and users.
pub async fn list(client: &mut Client, filters: &Filters, format: Format, quiet: bool) -> Result<()> {
    let dangling = filters.bool_value("dangling")?;
    let cluster = ClusterVolumes::fetch(client).await?;
    let mut details = details(&cluster, client, !quiet).await;
    let mut rows = Vec::new();
    for copy in &cluster.copies {
        let Volume { labels, size, used_by, .. } = details.remove(&(copy.node, copy.name.clone())).unwrap_or_default();
        let users = Vec::from_iter(cluster.users(copy).map(ToString::to_string));
        let is_selected = dangling.is_none_or(|wanted| (users.is_empty() && used_by.is_empty()) == wanted)
            && filters.any("driver", |wanted| wanted == "local")
            && filters.matches("name", &copy.name)
            && filters.matches_labels(&labels);
        let status = match cluster.move_of(copy) {
            Some(moving) if moving.promotion.is_some() && copy.users.is_empty() => "outdated".to_owned(),
            Some(moving) if moving.source == copy.node => format!("moving to {}", cluster.node_name(moving.target)),
            Some(moving) => format!("moving from {}", cluster.node_name(moving.source)),
            None => cluster.status(copy).to_owned(),
        };

        if let Some(failure) = cluster.describe_failed_move(copy).filter(|_| is_selected && !quiet) {
            options::warn(&failure);
        }

        let standby = cluster.standby_of(copy);
        let newest = standby.and_then(|it| it.newest()).map(|it| &it.report);
        let error = standby.and_then(|it| it.error());
        if let Some(error) = error.filter(|_| is_selected && !quiet) {
            options::warn(&format!("standby of volume {}: {error}", copy.name));
        }

        let row = json!({
            "Driver": "local",
            "Labels": format::labels(&labels),
            "Name": copy.name,
            "Node": copy.hostname,
            "NodeID": copy.node,
            "Size": size.map_or_else(|| "N/A".to_owned(), human::total_size),
            "Standby": standby.map(|it| cluster.describe_standby(it)).unwrap_or_default(),
            "StandbyBytes": newest.map(|it| it.bytes.to_string()).unwrap_or_default(),
            "StandbyError": error.unwrap_or_default(),
            "StandbyNode": standby.and_then(|it| it.standby_node()).map(|id| cluster.node_name(id)).unwrap_or_default(),
            "StandbyPause": newest.map(|it| format!("{}ms", it.pause.as_millis())).unwrap_or_default(),
            "StandbyTime": newest.map(|it| it.as_of.to_rfc3339()).unwrap_or_default(),
            "Status": status,
            "Users": users.join(", "),
        });
        rows.extend(is_selected.then(|| Value::row(&row, labels)));
    }
    LISTING.print(&format.with_quiet(quiet, "{{.Name}}"), &rows)
}

/// Makes the cluster forget a copy of a volume. Its files stay on the node.
pub async fn abandon(client: &mut Client, name: &str, node: Option<&str>, accept_data_loss: bool) -> Result<()> {
    let volumes = ClusterVolumes::fetch(client).await?;
    let copy = find_copy(&volumes, name, node)?.clone();
    if !accept_data_loss {
        return Err(Error::DataLossNotAccepted { volume: copy.name, node: copy.hostname });
    }
    client::volumes::abandon(client, copy.name, copy.node).await?;

    volumes.nodes.get(&copy.node).into_iter().for_each(node::warn_of_stale_writers);
    Ok(())
}
