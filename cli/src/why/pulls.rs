//! Queries nodes for the progress of the image pulls that their tasks are waiting for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::image::{ImagePull, ListPullsRequest};
use api::node::GetNodeRequest;
use futures::StreamExt;
use image::Reference;
use model::{Node, NodeId, Task, TaskId};

use crate::client::Client;
use crate::output::human;
use crate::registry::shown;

/// Maximum number of nodes to query concurrently.
const AT_ONCE: usize = 16;
/// Timeout per node. Pull progress is optional detail and not worth a longer wait.
const PATIENCE: Duration = Duration::from_secs(2);

/// Returns a description of each task's image pull. Omits tasks whose node does not respond or runs an older version.
pub async fn ask<'a>(
    client: &Client,
    tasks: impl Iterator<Item = &'a Task> + Clone,
    nodes: &[Node],
) -> BTreeMap<TaskId, String> {
    let places: BTreeSet<NodeId> = tasks.clone().filter_map(|task| task.node).collect();
    if places.is_empty() {
        return BTreeMap::new();
    }
    let own = client.clone().node.get_node(GetNodeRequest {}).await.map(|reply| reply.into_inner().id);
    let own = own.unwrap_or_default();
    let ask = |node: NodeId| {
        let name = node.to_string();
        let reached = if name == own { Ok(client.clone()) } else { client.at(&name) };
        async move {
            let mut reached = reached.ok()?;
            let asked = tokio::time::timeout(PATIENCE, reached.images.list_pulls(ListPullsRequest {})).await;
            Some((node, asked.ok()?.ok()?.into_inner().pulls))
        }
    };
    let asked: Vec<Option<(NodeId, Vec<ImagePull>)>> =
        futures::stream::iter(places).map(ask).buffer_unordered(AT_ONCE).collect().await;
    let pulls: BTreeMap<NodeId, Vec<ImagePull>> = asked.into_iter().flatten().collect();
    let found = tasks.filter_map(|task| {
        let image = &task.spec.container.image;
        let name = image.parse::<Reference>().ok()?.to_string();
        let pull = pulls.get(&task.node?)?.iter().find(|pull| pull.image == name)?;
        Some((task.id, words(shown(image), pull, nodes)))
    });
    found.collect()
}

/// Describes a pull, such as `pulling web:2 (34MB of 200MB, from node b)`.
fn words(image: &str, pull: &ImagePull, nodes: &[Node]) -> String {
    let place = |host: &String| {
        let is_there = |node: &&Node| {
            let end = node.description.mesh.as_ref().and_then(|end| end.images);
            end.is_some_and(|address| address.to_string() == *host)
        };
        nodes.iter().find(is_there).map_or_else(|| host.clone(), |node| format!("node {}", node.description.hostname))
    };
    let from: Vec<String> = pull.from.iter().map(place).collect();
    let from = if from.is_empty() { "a source not yet chosen".to_owned() } else { from.join(", ") };
    let far = match (pull.current, pull.total) {
        (_, 0) => String::new(),
        (current, total) if current >= total => "downloaded, extracting, ".to_owned(),
        (current, total) => format!("{} of {}, ", human::size(current), human::size(total)),
    };
    let trouble = pull.trouble.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
    format!("pulling {image} ({far}from {from}){trouble}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_how_much_from_where_and_what_is_wrong() {
        let mut node = crate::why::tests::node(1, "b");
        let (key, address) = (model::MeshKey::new([1; 32]), [10, 0, 0, 2].into());
        let images = Some(std::net::SocketAddr::new(address, 2377));
        node.description.mesh = Some(model::MeshEnd { key, address, port: 2378, images, mtu: None });
        let told = |current, total, from: &str, trouble: Option<&str>| {
            let (from, trouble) = (vec![from.to_owned()], trouble.map(str::to_owned));
            words("web:2", &ImagePull { current, total, from, trouble, ..ImagePull::default() }, &[node.clone()])
        };
        let (size, registry) = (200_000_000, "r.example:5000");
        assert_eq!(told(34_000_000, size, "10.0.0.2:2377", None), "pulling web:2 (34MB of 200MB, from node b)");
        assert_eq!(told(0, 0, registry, None), "pulling web:2 (from r.example:5000)");
        let text = told(size, size, registry, Some("it stalls; trying again in 4 s"));
        assert_eq!(text, "pulling web:2 (downloaded, extracting, from r.example:5000); it stalls; trying again in 4 s");
    }
}
