//! Queries nodes for the progress of the image pulls that their tasks are waiting for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::client::Connection;
use api::image::{ImagePull, ListPullsRequest};
use api::node::GetNodeRequest;
use docker_types::convert::human::{self, display_name};
use futures::StreamExt;
use model::{Node, NodeId, Task, TaskId, TaskState};
use oci::Reference;

use crate::state::ClusterState;

/// Maximum number of nodes to query concurrently.
const MAX_CONCURRENT: usize = 16;

/// Timeout per node. Pull progress is optional detail and not worth a longer wait.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a description of each task's image pull. Omits tasks whose node does not respond.
pub async fn fetch_progress(client: &Connection, state: &ClusterState, tasks: &[&Task]) -> BTreeMap<TaskId, String> {
    let tasks: Vec<&Task> = tasks.iter().copied().filter(|task| task.status.state == TaskState::Preparing).collect();
    let node_ids: BTreeSet<NodeId> = tasks.iter().filter_map(|task| task.node).collect();
    if node_ids.is_empty() {
        return BTreeMap::new();
    }

    let own = client.clone().node.get_node(GetNodeRequest {}).await.map(|reply| reply.into_inner().id);
    let own = own.unwrap_or_default();
    let query = |node: NodeId| {
        let name = node.to_string();
        let node_client = if name == own { Ok(client.clone()) } else { name.parse().map(|id| client.for_node(id)) };
        async move {
            let mut node_client = node_client.ok()?;
            let response = tokio::time::timeout(TIMEOUT, node_client.images.list_pulls(ListPullsRequest {})).await;
            Some((node, response.ok()?.ok()?.into_inner().pulls))
        }
    };

    let response: Vec<Option<(NodeId, Vec<ImagePull>)>> =
        futures::stream::iter(node_ids).map(query).buffer_unordered(MAX_CONCURRENT).collect().await;
    let pulls: BTreeMap<NodeId, Vec<ImagePull>> = response.into_iter().flatten().collect();
    let found = tasks.iter().filter_map(|task| {
        task.spec.containers().map(|container| &container.image).find_map(|image| {
            let name = image.parse::<Reference>().ok()?.to_string();
            let pull = pulls.get(&task.node?)?.iter().find(|pull| pull.image == name)?;
            Some((task.id, describe_pull(display_name(image), pull, state)))
        })
    });
    found.collect()
}

/// Describes a pull, such as `pulling web:2 (34MB of 200MB, from node b)`.
fn describe_pull(image: &str, pull: &ImagePull, state: &ClusterState) -> String {
    let source_name = |host: &String| {
        let serves_address = |node: &&Node| {
            let end = node.description.mesh.as_ref().and_then(|end| end.images);
            end.is_some_and(|address| address.to_string() == *host)
        };
        state
            .nodes()
            .find(serves_address)
            .map_or_else(|| host.clone(), |node| format!("node {}", node.description.hostname))
    };

    let from: Vec<String> = pull.from.iter().map(source_name).collect();
    let from = if from.is_empty() { "a source not yet chosen".to_owned() } else { from.join(", ") };
    let progress = match (pull.current, pull.total) {
        (_, 0) => String::new(),
        (current, total) if current >= total => "downloaded, extracting, ".to_owned(),
        (current, total) => format!("{} of {}, ", human::size(current), human::size(total)),
    };

    let trouble = pull.retry_reason.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
    format!("pulling {image} ({progress}from {from}){trouble}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_pull_progress_source_and_error() {
        let mut node = crate::test_fixture::node(1, "b");
        let key = model::MeshKey::new([1; 32]);
        let address = [10, 0, 0, 2].into();
        let images = Some(std::net::SocketAddr::new(address, 2377));
        node.description.mesh = Some(model::WireGuardEndpoint {
            key,
            address,
            port: 2378,
            images,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        });

        let mut state = ClusterState::default();
        state.put_node(node);
        let describe = |current, total, from: &str, retry_reason: Option<&str>| {
            let from = vec![from.to_owned()];
            let retry_reason = retry_reason.map(str::to_owned);
            describe_pull("web:2", &ImagePull { current, total, from, retry_reason, ..ImagePull::default() }, &state)
        };

        let size = 200_000_000;
        let registry = "r.example:5000";
        assert_eq!(describe(34_000_000, size, "10.0.0.2:2377", None), "pulling web:2 (34MB of 200MB, from node b)");
        assert_eq!(describe(0, 0, registry, None), "pulling web:2 (from r.example:5000)");

        let text = describe(size, size, registry, Some("it stalls; trying again in 4 s"));
        assert_eq!(text, "pulling web:2 (downloaded, extracting, from r.example:5000); it stalls; trying again in 4 s");
    }
}
